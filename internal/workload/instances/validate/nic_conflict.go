package validate

import (
	"fmt"
	"maps"
	"net"
	"slices"
	"strings"

	"incusd/internal/state"
	"incusd/internal/workload/instances/spec"
)

// checkConflicts refuses new or changed NICs whose DNS name or address another NIC uses.
func checkConflicts(view *state.View, before, after *state.Instance) error {
	return (&neighbors{view: view}).checkChanged(before, after)
}

// checkChanged is checkConflicts. It may be repeated for other instances of the member, if the view has their changes.
func (n *neighbors) checkChanged(before, after *state.Instance) error {
	view := n.view
	n.instance = after
	_, had := view.Expand(before)
	_, all := view.Expand(after)
	for _, name := range slices.Sorted(maps.Keys(all)) {
		keepsMAC := spec.MAC(before, name, had[name]) == spec.MAC(after, name, all[name]) // a volatile key may have it
		if all[name]["type"] != "nic" || keepsMAC && maps.Equal(all[name], had[name]) {
			continue
		}
		joins := segment(view, before, had[name]) != segment(view, after, all[name])
		n.keepsName = !joins && !after.LastUsedAt.IsZero()
		if err := n.check(name, all[name], joins); err != nil {
			return fmt.Errorf("Invalid devices: Device validation failed for %q: %w", name, err) //nolint // text of the protocol
		}
	}
	return nil
}

// neighbors indexes the NICs on an instance's member, including its own. The index is built at the first use.
type neighbors struct {
	view     *state.View
	instance *state.Instance
	users    map[claim][]nic
	// keepsName says that the instance has run before. Its DNS name then yields only to a running instance, so that nobody can
	// block its restart by creating a namesake.
	keepsName bool
}

// A claim is a value that must be unique on a segment. kind is "name", "hwaddr" or the key of an IP address.
type claim struct{ segment, kind, value string }

type nic struct {
	instance *state.Instance
	name     string
	device   map[string]string
}

// addresses returns the claims of a NIC on MAC and IP addresses.
func (n nic) addresses(on string) (claims []claim) {
	if mac := spec.MAC(n.instance, n.name, n.device); mac != "" {
		claims = append(claims, claim{on, "hwaddr", mac})
	}
	for _, key := range []string{"ipv4.address", "ipv6.address"} {
		if ip := net.ParseIP(state.WithoutPrefixLength(n.device[key])); ip != nil {
			claims = append(claims, claim{on, key, ip.String()})
		}
	}
	return claims
}

func (n *neighbors) index() {
	n.users = map[claim][]nic{}
	for _, i := range n.view.InstancesOn(n.instance.MemberID) {
		if i.Phase == state.InstanceDeleting {
			continue
		}
		if i.ID == n.instance.ID {
			i = n.instance
		}
		_, devices := n.view.Expand(i)
		for _, name := range slices.Sorted(maps.Keys(devices)) {
			if devices[name]["type"] != "nic" {
				continue
			}
			user, on := nic{i, name, devices[name]}, segment(n.view, i, devices[name])
			for _, c := range append(user.addresses(on), claim{on, "name", strings.ToLower(i.Name)}) {
				n.users[c] = append(n.users[c], user)
			}
		}
	}
}

// usersOf returns the NICs that make a claim on the network of a device. An overlay has an index of its own, which covers
// all members.
func (n *neighbors) usersOf(c claim, device map[string]string) []nic {
	bridge := n.view.BridgeOf(n.instance.Project, device)
	if bridge == nil || !bridge.IsOverlay() {
		if n.users == nil {
			n.index()
		}
		return n.users[c]
	}
	if e, ok := n.view.EndpointWith(bridge.ID, c.value); ok && e.InstanceID != n.instance.ID {
		if other, ok := n.view.Instance(e.InstanceID); ok {
			_, devices := n.view.Expand(other)
			return []nic{{other, e.Device, devices[e.Device]}}
		}
	}
	return nil
}

// check refuses a NIC whose DNS name or address another NIC uses on the same network. joins says that the NIC is new on the
// network; otherwise a shared DNS name is tolerated if one of the two uses parent=.
func (n *neighbors) check(name string, device map[string]string, joins bool) error {
	i := n.instance
	on := segment(n.view, i, device)
	if on == "" {
		return nil
	}
	if err := n.checkDNSName(on, device, joins); err != nil {
		return err
	}
	for _, c := range (nic{i, name, device}).addresses(on) {
		for _, other := range n.usersOf(c, device) {
			if other.instance.ID == i.ID && other.name == name {
				continue
			}
			err := errTaken("IP address %q already defined on another NIC", device[c.kind])
			if c.kind == "hwaddr" {
				err = errTaken("MAC address %q already defined on another NIC", c.value)
			}
			if other.instance.Project != i.Project { // the requestor may have no access to it
				return err.WithHint("it is used by an instance in another project; see incus network list-allocations --all-projects")
			}
			return err.WithHint("it is used by device %s of instance %s", other.name, other.instance.Name)
		}
	}
	return nil
}

func (n *neighbors) checkDNSName(on string, device map[string]string, joins bool) error {
	i := n.instance
	if !hasDNSRecords(n.view.BridgeOf(i.Project, device)) {
		return nil
	}
	for _, other := range n.usersOf(claim{on, "name", strings.ToLower(i.Name)}, device) {
		if other.instance.ID == i.ID || n.keepsName && !hasStarted(other.instance) {
			continue
		}
		if !joins && (device["network"] == "" || other.device["network"] == "") {
			continue
		}
		err := errTaken("Instance DNS name %q already used on network", strings.ToLower(i.Name))
		if other.instance.Project != i.Project {
			return err.WithHint("an instance in another project has the same name; rename one of them")
		}
		return err.WithHint("DNS names ignore case, so it is that of instance %s; rename one of them", other.instance.Name)
	}
	return nil
}

// hasStarted reports whether an instance runs. Running alone is also set during a start that is about to be refused.
func hasStarted(i *state.Instance) bool {
	return i.Running && i.Failure == "" && i.Config[state.PowerKey] == state.PowerRunning && !i.LastUsedAt.IsZero()
}

// NewName refuses a name that is the DNS name of another instance on one of i's networks. Only one could run afterwards.
func NewName(view *state.View, i *state.Instance, name string) error {
	n := &neighbors{view: view, instance: i.Clone()}
	n.instance.Name = name
	_, devices := view.Expand(i)
	for _, device := range devices {
		if device["type"] != "nic" {
			continue
		}
		if err := n.checkDNSName(segment(view, i, device), device, false); err != nil {
			return err
		}
	}
	return nil
}
