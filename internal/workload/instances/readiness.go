package instances

import (
	"fmt"
	"log/slog"
	"maps"
	"net"
	"net/netip"
	"slices"
	"time"

	"incusd/internal/host/network"
	"incusd/internal/host/proxy"
	"incusd/internal/state"
	"incusd/internal/workload/instances/idmap"
	"incusd/internal/workload/instances/spec"
)

// CheckTakeover reports why this host could not start another member's instance if it had the volumes: for lack of LXC, a
// network, a device, a port, an ID range or a packet filter.
func (c *Containers) CheckTakeover(view *state.View, id string) error {
	i, ok := view.Instance(id)
	if !ok {
		return errNotFound()
	}
	if err := checkParents(view, i); err != nil {
		return err
	}
	if err := checkNetworksOn(view, i, c.cfg.Store.ID()); err != nil {
		return err
	}
	next := i.Clone()
	next.MemberID = c.cfg.Store.ID()
	setConfig(next, nil)
	if _, err := spec.AssignNICs(view, next); err != nil {
		return err
	}
	if err := idmap.Assign(view, next); err != nil {
		return err
	}
	if err := checkDevices(view, next, slog.New(slog.DiscardHandler)); err != nil {
		return err
	}
	if err := c.checkACLs(view, next); err != nil {
		return err
	}
	if err := checkListenAddresses(view, i); err != nil {
		return err
	}
	if err := c.checkPorts(id, spec.Proxies(view, next)); err != nil {
		return err
	}
	config, _ := view.Expand(next)
	if err := spec.CheckStartable(config); err != nil {
		return err
	}
	return c.checkRuntime()
}

// runtimeCheckValidity is how long a successful check of the runtime is reused, because it runs a program.
const runtimeCheckValidity = time.Minute

func (c *Containers) checkRuntime() error {
	if at := c.runtimeChecked.Load(); at != nil && time.Since(*at) < runtimeCheckValidity {
		return nil
	}
	err := c.cfg.Runtime.Check()
	if err == nil {
		c.runtimeChecked.Store(new(time.Now()))
	}
	return err
}

// checkParents fails if this host lacks an unmanaged interface that a NIC attaches to, or has one of the wrong type.
func checkParents(view *state.View, i *state.Instance) error {
	_, devices := view.Expand(i)
	for _, name := range slices.Sorted(maps.Keys(devices)) {
		parent := devices[name]["parent"]
		_, managed := view.Network(view.Owner(i.Project, state.ProjectFeatureNetworks), parent)
		if parent == "" || managed || !spec.IsAttachedNIC(devices[name]) {
			continue
		}
		if _, err := net.InterfaceByName(parent); err != nil {
			return fmt.Errorf("it lacks the parent %q of NIC %q", parent, name)
		}
		if devices[name]["nictype"] != "bridged" {
			continue
		}
		if err := network.CheckBridge(parent); err != nil {
			return err
		}
	}
	return nil
}

// checkListenAddresses fails if a proxy device listens on the address of the instance's owner, which no other host will get.
func checkListenAddresses(view *state.View, i *state.Instance) error {
	owner, ok := view.Member(i.MemberID)
	if !ok {
		return nil
	}
	address, err := netip.ParseAddrPort(owner.Address)
	if err != nil || address.Addr().IsLoopback() {
		return nil // a host name, or members that share a host
	}
	devices := spec.Proxies(view, i)
	for _, name := range slices.Sorted(maps.Keys(devices)) {
		if d := devices[name]; !d.InInstance && d.Listen.IP == address.Addr() {
			return fmt.Errorf("device %q listens on %s, the address of the owner; let it listen on all addresses", name, d.Listen.IP)
		}
	}
	return nil
}

// checkPorts fails if a port of the proxy devices is taken on this host. It probes only those of NAT devices, because the relay of
// the running container may share this network namespace.
func (c *Containers) checkPorts(id string, devices map[string]proxy.Device) error {
	if err := c.cfg.Proxies.CheckClaims(id, devices); err != nil {
		return err
	}
	return c.cfg.Proxies.Check(id, devices, func(name string) bool { return devices[name].NAT && !devices[name].Listen.IP.IsLoopback() })
}
