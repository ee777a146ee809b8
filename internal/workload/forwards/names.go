package forwards

import (
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"
	"sync"

	"incusd/api"
	"incusd/internal/base/collect"
	"incusd/internal/raftstore"
	"incusd/internal/state"
	"incusd/internal/workload/entities"
)

// A resolver replaces the instance names among the targets of a request with addresses. Only addresses are stored, so Incus's
// clients never see a name.
type resolver struct {
	view    *raftstore.View
	ref     Ref
	network *state.Entity
	key     state.ForwardKey
	listen  netip.Addr
	// leases returns those on the forward's member, which it asks once.
	leases func() []api.NetworkLease
}

// resolveNames returns the row of a forward, with an address for each target that names an instance in the project of ref.
func resolveNames(view *raftstore.View, ref Ref, key state.ForwardKey, put api.NetworkForwardPut) (state.Forward, error) {
	f := state.Forward{ForwardKey: key, Description: put.Description, Config: maps.Clone(put.Config), Ports: slices.Clone(put.Ports)}
	network, err := entities.NetworkRow(view, ref.Project, ref.Network)
	if err != nil || network.Type != "bridge" || !network.Created {
		return f, err // the command rejects other networks
	}
	r := resolver{view: view, ref: ref, network: network, key: key}
	r.leases = sync.OnceValue(func() []api.NetworkLease { return ref.Leases(view, key.MemberID) })
	if r.listen, err = state.ListenAddress(key.Listen); err != nil {
		return f, err
	}
	if target := f.Config[api.ForwardTargetKey]; target != "" {
		if f.Config[api.ForwardTargetKey], err = r.resolve(target); err != nil {
			return f, err
		}
	}
	for n, port := range f.Ports {
		if f.Ports[n].TargetAddress, err = r.resolve(port.TargetAddress); err != nil {
			return f, err
		}
	}
	f.Lessees = r.lessees(f.Targets())
	return f, nil
}

// lessees returns Forward.Lessees, by which the command finds the ACLs at the targets.
func (r *resolver) lessees(targets []netip.Addr) (all map[string]string) {
	if len(targets) == 0 || r.network.IsOverlay() || !r.listen.Is4() || !r.view.Has(state.FeatureLeasedTargets) {
		return nil
	}
	for _, lease := range r.leases() {
		if address, err := netip.ParseAddr(lease.Address); err == nil && lease.Hwaddr != "" && slices.Contains(targets, address) {
			collect.Put(&all, lease.Address, lease.Hwaddr)
		}
	}
	return all
}

// resolve returns the address for a target. An instance name has neither dots nor colons, so no text is both a name and an
// address. Any text that is not a name is left for the command to validate.
func (r *resolver) resolve(target string) (string, error) {
	name := strings.TrimSpace(target)
	if api.ValidateInstanceName(name) != nil {
		return target, nil
	}
	i, ok := r.view.InstanceNamed(r.ref.Project, name)
	if !ok {
		return "", api.Errorf(api.ConfigInvalid, "Target %q is neither an IP address nor an instance in project %q", name, r.ref.Project).
			WithHint("see incus list; for an instance in another project, add --project PROJECT")
	}
	nics := r.view.BridgedNICs(i, r.network, r.listen)
	switch {
	case len(nics) == 0:
		return "", api.Errorf(api.ConfigInvalid, "Instance %q has no NIC on network %q", name, r.network.Name).
			WithHint("create the forward on the instance's network, or add a NIC: incus network attach %s %s", r.network.Name, name)
	case !r.network.SubnetOf(r.listen).IsValid():
		return "", api.Errorf(api.ConfigInvalid, "Instance %q has no %s address, since network %q has no such subnet", name, r.version(), r.network.Name).
			WithHint("use a listen address of the other IP version")
	case !r.network.IsOverlay() && i.MemberID != r.key.MemberID:
		owner := r.view.MemberName(i.MemberID)
		return "", api.Errorf(api.ConfigInvalid, "Instance %q is on %s, and a forward of %s reaches only that member's bridge", name, owner, r.view.MemberName(r.key.MemberID)).
			WithHint("use a forward with --target %s, or connect the bridges: incus network set %s bridge.mode=overlay", owner, r.network.Name)
	}
	for _, nic := range nics {
		if nic.Address.IsValid() {
			return nic.Address.String(), nil
		}
		if address := r.leaseOf(nic); address != "" {
			return address, nil
		}
	}
	hint := "give it a static one: " + r.pinCommand(i, nics[0])
	if !r.network.IsOverlay() && r.listen.Is4() {
		hint = fmt.Sprintf("start it and wait for its lease with incus wait %s ipv4, or %s", name, hint)
	}
	return "", api.Errorf(api.ConfigInvalid, "Instance %q has no %s address on network %q", name, r.version(), r.network.Name).WithHint("%s", hint)
}

// version names the IP version of the listen address.
func (r *resolver) version() string {
	if r.listen.Is4() {
		return "IPv4"
	}
	return "IPv6"
}

// leaseOf returns the address that a NIC has leased from an ordinary bridge; "" if there is none. A DHCPv6 lease has no MAC
// address, and its host name is the client's choice, so it is never attributed to an instance.
func (r *resolver) leaseOf(nic state.BridgedNIC) string {
	if r.network.IsOverlay() || !r.listen.Is4() || nic.HWAddr == "" {
		return ""
	}
	for _, lease := range r.leases() {
		if address, err := netip.ParseAddr(lease.Address); err == nil && address.Is4() && lease.Hwaddr == nic.HWAddr {
			return lease.Address
		}
	}
	return ""
}

// pinCommand returns the command that gives a NIC a static address.
func (r *resolver) pinCommand(i *state.Instance, nic state.BridgedNIC) string {
	command := fmt.Sprintf("%s %s.address=ADDRESS", i.DeviceEditCommand(nic.Device), strings.ToLower(r.version()))
	return command + api.ProjectFlag(i.Project)
}
