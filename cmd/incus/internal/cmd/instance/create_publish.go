package instance

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"net/netip"
	"net/url"
	"path"
	"regexp"
	"slices"
	"strings"

	"incusd/api"
	"incusd/client"
	"incusd/cmd/incus/internal/cli"
)

// This file implements --publish. A port on a host's address becomes a proxy device, and one on any other address an entry of a
// network forward, whose address follows the instance.

// publishSyntax captures the address, the listen ports, the container's ports and the protocol.
var publishSyntax = regexp.MustCompile(`^(?:([\d.]+|\[[^\]]+\]):)?(\d+(?:-\d+)?):(\d+(?:-\d+)?)(?:/(tcp|udp))?$`)

// A publishedPort is a value of --publish.
type publishedPort struct {
	address                  netip.Addr
	protocol, listen, target string
}

func parsePublish(text string) (publishedPort, error) {
	invalid := api.Errorf(api.BadRequest, "Invalid port %q", text).WithHint("use [ADDRESS:]PORT:CONTAINER-PORT[/udp], such as 8080:80")
	match := publishSyntax.FindStringSubmatch(text)
	if match == nil {
		return publishedPort{}, invalid
	}
	address, err := netip.ParseAddr(strings.Trim(cmp.Or(match[1], "0.0.0.0"), "[]"))
	if err != nil {
		return publishedPort{}, invalid
	}
	if _, err := api.ParsePorts(match[2] + "," + match[3]); err != nil {
		return publishedPort{}, invalid
	}
	return publishedPort{address: address.Unmap(), protocol: cmp.Or(match[4], "tcp"), listen: match[2], target: match[3]}, nil
}

// proxy returns the port's proxy device. It uses NAT: behind a relay every client would come from localhost, which some programs
// trust without a password.
func (p publishedPort) proxy() api.ConfigMap {
	address, target := p.address.String(), "0.0.0.0"
	if p.address.Is6() {
		address, target = "["+address+"]", "[::]"
	}
	return api.ConfigMap{
		"type": "proxy", "nat": "true",
		"listen": p.protocol + ":" + address + ":" + p.listen, "connect": p.protocol + ":" + target + ":" + p.target,
	}
}

// hasAddress reports whether the port is on one address that other hosts can reach.
func (p publishedPort) hasAddress() bool {
	return !p.address.IsUnspecified() && !p.address.IsLoopback()
}

// overlaps reports whether an entry of a forward has one of the listen ports.
func (p publishedPort) overlaps(entry api.NetworkForwardPort) bool {
	own, _ := api.ParsePorts(p.listen)
	other, _ := api.ParsePorts(entry.ListenPort)
	_, isShared := own.Common(other)
	return isShared && entry.Protocol == p.protocol
}

// planPorts returns the values of --publish that become proxy devices, and the forwards for the others. devices are the expanded
// devices of the new instance. It changes nothing.
func planPorts(ctx context.Context, c *client.Client, values []string, devices map[string]api.ConfigMap) (
	proxied []publishedPort, forwards []*publishedForward, err error) {
	planned := map[netip.Addr]*publishedForward{} // nil for a host's address
	for _, text := range values {
		port, err := parsePublish(text)
		if err != nil {
			return nil, nil, err
		}
		f, isPlanned := planned[port.address]
		if !isPlanned && port.hasAddress() {
			if f, err = planForward(ctx, c, port.address, devices); err != nil {
				return nil, nil, err
			}
			planned[port.address] = f
			if f != nil {
				forwards = append(forwards, f)
			}
		}
		if f == nil {
			proxied = append(proxied, port)
			continue
		}
		if err := f.checkFree(port); err != nil {
			return nil, nil, err
		}
		f.ports = append(f.ports, port)
	}
	return proxied, forwards, nil
}

// planForward returns the forward for an address, without ports, or nil if the address needs a proxy device.
func planForward(ctx context.Context, c *client.Client, address netip.Addr, devices map[string]api.ConfigMap) (
	*publishedForward, error) {
	overlays, bridges, err := bridgesOf(ctx, c, devices)
	if err != nil {
		return nil, err
	}
	for _, network := range overlays { // first, because the member that announces a floating address has it as its own
		existing, _, err := c.NetworkForward(ctx, network, address.String())
		if err == nil {
			return &publishedForward{network: network, address: address.String(), before: existing}, nil
		} else if !errors.Is(err, api.NotFound) {
			return nil, err
		}
	}
	isOwn, isCertain := anyHostHas(ctx, c.WithProject(""), address) // another project may hide the hosts' interfaces
	switch {
	case isOwn:
		return nil, nil
	case len(overlays) > 0 && (isCertain || mayManageForwards(ctx, c)):
		return &publishedForward{network: overlays[0], address: address.String()}, nil
	case !isCertain: // checkAddress asks the instance's member
		return nil, nil
	}
	hint := "attach the instance to an overlay with --network"
	if len(bridges) > 0 {
		hint = "convert the bridge: incus network set " + bridges[0] + " bridge.mode=overlay"
	}
	return nil, api.Errorf(api.BadRequest, "Cannot publish a port on %s: no host has that address, and a floating one needs an overlay",
		address).WithHint("%s; for a routed address, add a proxy device with nat=true", hint)
}

// mayManageForwards reports whether the client may use the default project, which has all overlays and their forwards.
func mayManageForwards(ctx context.Context, c *client.Client) bool {
	_, _, err := c.Project(ctx, api.DefaultProject)
	return err == nil
}

// bridgesOf returns the names of the overlays and of the ordinary managed bridges that have a NIC, by device name.
func bridgesOf(ctx context.Context, c *client.Client, devices map[string]api.ConfigMap) (overlays, bridges []string, err error) {
	for _, name := range slices.Sorted(maps.Keys(devices)) {
		parent := cmp.Or(devices[name]["network"], devices[name]["parent"])
		if devices[name]["type"] != "nic" || parent == "" {
			continue
		}
		switch network, _, err := c.Network(ctx, parent); {
		case errors.Is(err, api.NotFound): // an interface of another member, or a mistake that the creation reports
		case err != nil:
			return nil, nil, err
		case network.Config["bridge.mode"] == "overlay":
			overlays = append(overlays, parent)
		case network.Managed && network.Type == "bridge":
			bridges = append(bridges, parent)
		}
	}
	return overlays, bridges, nil
}

// anyHostHas reports whether an address belongs to a member. A negative answer is not certain if the hosts are hidden from the
// client. A member that does not answer is skipped: it gets no new instance, and must not prevent a launch.
func anyHostHas(ctx context.Context, c *client.Client, address netip.Addr) (isOwn, isCertain bool) {
	hosts := []*client.Client{c}
	if isClustered, _ := cli.IsClustered(ctx, c); isClustered {
		members, _ := c.Members(ctx, "")
		hosts = nil
		for _, m := range members {
			if u, err := url.Parse(m.URL); err == nil && u.Hostname() == address.String() {
				return true, true
			}
			if m.Status != "Offline" && !m.Offline && !m.Silent {
				hosts = append(hosts, c.WithTarget(m.ServerName))
			}
		}
	}
	for _, host := range hosts {
		has, isVisible, _ := hostHas(ctx, host, address)
		if has {
			return true, true
		}
		isCertain = isCertain || isVisible
	}
	return false, isCertain
}

// hostHas reports whether the host of a client's target has an address, and whether the client's project sees its interfaces.
func hostHas(ctx context.Context, host *client.Client, address netip.Addr) (has, isVisible bool, err error) {
	networks, err := host.Networks(ctx, false)
	if err != nil || !slices.ContainsFunc(networks, func(n api.Network) bool { return n.Type == "loopback" }) {
		return false, false, err
	}
	for _, network := range networks {
		state, err := host.NetworkState(ctx, network.Name)
		if errors.Is(err, api.NotFound) { // a managed network need not have an interface
			continue
		} else if err != nil {
			return false, false, err
		}
		if slices.ContainsFunc(state.Addresses, func(own api.NetworkStateAddress) bool { return own.Address == address.String() }) {
			return true, true, nil
		}
	}
	return false, true, nil
}

// checkAddress refuses a proxy device on an address that the instance's member lacks. The server accepts any, because one that
// is only routed to the member works too.
func checkAddress(ctx context.Context, a *cli.App, c *client.Client, i *api.Instance, address netip.Addr) error {
	switch has, isVisible, err := hostHas(ctx, memberOf(c, i), address); {
	case has || err != nil:
		return err
	case !isVisible:
		a.Warnf("the port works only if the instance's host has the address %s, which this project cannot check", address)
		return nil
	}
	return api.Errorf(api.BadRequest, "Cannot publish a port on %s: the instance's host does not have that address", address).
		WithHint("omit the address, or choose its member with --target; for a routed address, add a proxy device with nat=true")
}

// A publishedForward has the values of --publish for one listen address on an overlay.
type publishedForward struct {
	network, address string
	ports            []publishedPort
	// before is the forward before the launch; nil if there was none.
	before *api.NetworkForward
}

// checkFree refuses a port that the forward leads to another instance. The port of a deleted instance is free.
func (f *publishedForward) checkFree(port publishedPort) error {
	if f.before == nil {
		return nil
	}
	target, hint := f.before.Config[api.ForwardTargetKey], "unset"
	if n := slices.IndexFunc(f.before.Ports, func(entry api.NetworkForwardPort) bool {
		return port.overlaps(entry) && !slices.Contains(f.before.DeadTargets, entry.TargetAddress)
	}); n >= 0 {
		target, hint = f.before.Ports[n].TargetAddress, "port remove"
	}
	if target == "" || slices.Contains(f.before.DeadTargets, target) {
		return nil
	}
	_, name := instanceAt(f.before, target)
	return api.Errorf(api.Conflict, "Cannot publish %s port %s on %s: the forward leads it to %s",
		port.protocol, port.listen, f.address, cmp.Or(name, target)).
		WithHint("choose another port or address, or free it with incus network forward %s; see incus network forward show %s %s",
			hint, f.network, f.address)
}

// instanceAt returns the instance at a target address of a forward; its name is "" if there is none.
func instanceAt(forward *api.NetworkForward, target string) (project, name string) {
	u, err := url.Parse(forward.TargetInstances[target])
	if err != nil || u.Path == "" {
		return "", ""
	}
	return cmp.Or(u.Query().Get("project"), api.DefaultProject), path.Base(u.Path)
}

// otherPorts returns the entries of a forward, without those that lead one of the published ports to the instance.
func (f *publishedForward) otherPorts(forward *api.NetworkForward, project, instance string) []api.NetworkForwardPort {
	return slices.DeleteFunc(slices.Clone(forward.Ports), func(entry api.NetworkForwardPort) bool {
		isPublished := slices.ContainsFunc(f.ports, func(p publishedPort) bool { return p.overlaps(entry) })
		targetProject, target := instanceAt(forward, entry.TargetAddress)
		return isPublished && targetProject == project && target == instance
	})
}

// apply creates or extends the forward in one request. The server replaces the entries of a deleted instance. Those lead to the new
// instance already if it has the same static address, and are then replaced here.
func (f *publishedForward) apply(ctx context.Context, c *client.Client, instance string) error {
	var added []api.NetworkForwardPort
	for _, p := range f.ports {
		added = append(added, api.NetworkForwardPort{
			Protocol: p.protocol, ListenPort: p.listen, TargetPort: p.target, TargetAddress: instance,
		})
	}
	var refusal error
	if f.before == nil {
		post := api.NetworkForwardsPost{ListenAddress: f.address}
		post.Ports = added
		refusal = c.CreateNetworkForward(ctx, f.network, post)
		if !errors.Is(refusal, api.Conflict) {
			return refusal
		}
	}
	return cli.RetryOnConflict(func() error { // after a refusal, a concurrent launch may have created the forward
		forward, etag, err := c.NetworkForward(ctx, f.network, f.address)
		if err != nil {
			return cmp.Or(refusal, err)
		}
		forward.Ports = append(f.otherPorts(forward, c.InProject(), instance), added...)
		return c.UpdateNetworkForward(ctx, f.network, f.address, forward.NetworkForwardPut, etag)
	})
}

// undo removes what apply has added. It reads the forward, because a request that has failed may have taken effect.
func (f *publishedForward) undo(ctx context.Context, c *client.Client, instance string) error {
	return cli.RetryOnConflict(func() error {
		forward, etag, err := c.NetworkForward(ctx, f.network, f.address)
		if errors.Is(err, api.NotFound) {
			return nil
		} else if err != nil {
			return err
		}
		kept := f.otherPorts(forward, c.InProject(), instance)
		switch {
		case len(kept) == len(forward.Ports):
			return nil
		case f.before == nil && len(kept)+len(forward.Config) == 0:
			return c.DeleteNetworkForward(ctx, f.network, f.address)
		}
		forward.Ports = kept
		return c.UpdateNetworkForward(ctx, f.network, f.address, forward.NetworkForwardPut, etag)
	})
}

// warnAboutFailover says if a new instance that asks for automatic failover cannot have it, or would leave its ports behind.
func warnAboutFailover(ctx context.Context, a *cli.App, c *client.Client, i *api.Instance, proxied []publishedPort) {
	if i.ExpandedConfig["replication.failover"] != "auto" {
		return
	}
	if r, err := c.Replica(ctx, i.Name); err == nil && r.Ineligible != "" {
		a.Warnf("%s is not protected by automatic failover: %s", i.Name, r.Ineligible)
	} else if len(proxied) > 0 {
		p := proxied[0]
		a.Warnf("port %s is published on the host of %s, so its clients lose the service after a failover or a move.\n"+
			"Hint: on an overlay, an unused address of the LAN follows the instance: --publish ADDRESS:%s:%s/%s",
			p.listen, i.Name, p.listen, p.target, p.protocol)
	}
}
