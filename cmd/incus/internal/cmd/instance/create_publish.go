package instance

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"net/netip"
	"net/url"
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

// addPorts adds the values of --publish to a request, as proxy devices and forwarded ports. expanded has all devices of the request.
func (s *service) addPorts(ctx context.Context, c *client.Client, post *api.InstancesPost, expanded map[string]api.ConfigMap,
	values []string) error {
	overlays := map[netip.Addr]string{} // empty for a host's address
	for _, text := range values {
		port, err := parsePublish(text)
		if err != nil {
			return err
		}
		if _, isKnown := overlays[port.address]; !isKnown && port.hasAddress() {
			overlay, isNew, err := overlayFor(ctx, c, port.address, expanded)
			if err != nil {
				return err
			}
			overlays[port.address] = overlay
			if isNew {
				s.newForwards = append(s.newForwards, port.address.String())
			}
		}
		if overlay := overlays[port.address]; overlay != "" {
			post.ForwardedPorts = append(post.ForwardedPorts, api.ForwardedPort{
				Network: overlay, ListenAddress: port.address.String(), Protocol: port.protocol, ListenPort: port.listen, TargetPort: port.target,
			})
			continue
		}
		s.proxied = append(s.proxied, port)
		post.CheckedProxies = append(post.CheckedProxies, addDevice(post.Devices, expanded, port.protocol+"-"+port.listen, port.proxy()))
	}
	return nil
}

// overlayFor returns the network of the forward for an address, and whether that forward is missing. It returns no network if the
// address needs a proxy device.
func overlayFor(ctx context.Context, c *client.Client, address netip.Addr, devices map[string]api.ConfigMap) (
	overlay string, isNew bool, err error) {
	overlays, bridges, err := bridgesOf(ctx, c, devices)
	if err != nil {
		return "", false, err
	}
	for _, network := range overlays { // first, because the member that announces a floating address has it as its own
		if _, _, err := c.NetworkForward(ctx, network, address.String()); !errors.Is(err, api.NotFound) {
			return network, false, err
		}
	}
	isOwn, isCertain := anyHostHas(ctx, c.WithProject(""), address) // another project may hide the hosts' interfaces
	switch {
	case isOwn:
		return "", false, nil
	case len(overlays) > 0 && (isCertain || mayManageForwards(ctx, c)):
		return overlays[0], true, nil
	case !isCertain: // the instance's member checks the address
		return "", false, nil
	}
	hint := "attach the instance to an overlay with --network"
	if len(bridges) > 0 {
		hint = "convert the bridge: incus network set " + bridges[0] + " bridge.mode=overlay"
	}
	return "", false, api.Errorf(api.BadRequest, "Cannot publish a port on %s: no host has that address, and a floating one needs an overlay",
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
