package entities

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"incusd/api"
	"incusd/internal/host/network"
	"incusd/internal/raftstore"
	"incusd/internal/state"
)

// ownLeases lists the static addresses of a member's instances on a network, and the SLAAC addresses of the running
// ones.
func ownLeases(view *raftstore.View, on *state.Entity, member string) []api.NetworkLease {
	var own []api.NetworkLease
	for _, i := range view.InstancesOn(member) {
		if i.Phase == state.InstanceDeleting {
			continue
		}
		_, devices := view.Expand(i)
		for _, name := range slices.Sorted(maps.Keys(devices)) {
			nic := devices[name]
			if bridge := view.BridgeOf(i.Project, nic); bridge == nil || bridge.ID != on.ID {
				continue
			}
			lease := api.NetworkLease{Hostname: i.Name, Hwaddr: i.HWAddr(name, nic), Type: "static"}
			for _, key := range []string{"ipv4.address", "ipv6.address"} {
				lease.Address = state.WithoutPrefixLength(nic[key])
				if lease.Address != "" && lease.Address != "none" {
					own = append(own, lease)
				}
			}
			lease.Address = network.SLAACAddress(on.Config, lease.Hwaddr)
			if i.Running && nic["ipv6.address"] == "" && lease.Address != "" {
				lease.Type = "dynamic"
				own = append(own, lease)
			}
		}
	}
	return own
}

// LeasesOfProjects returns the leases of the gateway, the hosts, and the instances of some projects. A lease belongs to the
// instance with its MAC address or, since DHCPv6 records none, with its name on its member.
func LeasesOfProjects(view *raftstore.View, leases []api.NetworkLease, projects []string) []api.NetworkLease {
	type holder struct{ location, nameOrMAC string }
	visible := map[holder]bool{}
	for _, project := range projects {
		for _, i := range view.Instances(project) {
			var location string
			if view.Cluster().Enabled {
				location = view.MemberName(i.MemberID)
			}
			visible[holder{location, strings.ToLower(i.Name)}] = true
			_, devices := view.Expand(i)
			for name, device := range devices {
				visible[holder{location, strings.ToLower(i.HWAddr(name, device))}] = true
			}
		}
	}
	return slices.DeleteFunc(leases, func(l api.NetworkLease) bool {
		id := strings.ToLower(cmp.Or(l.Hwaddr, l.Hostname))
		return l.Type != "gateway" && l.Type != "host" && (id == "" || !visible[holder{l.Location, id}])
	})
}

// withOwn adds the addresses of instances to those that the DHCP server has given out, which may be the same.
func withOwn(given, own []api.NetworkLease) []api.NetworkLease {
	return append(slices.DeleteFunc(given, func(g api.NetworkLease) bool {
		return slices.ContainsFunc(own, func(o api.NetworkLease) bool { return o.Address == g.Address })
	}), own...)
}
