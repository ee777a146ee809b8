package entities

import (
	"strings"

	"incusd/api"
	"incusd/internal/raftstore"
	"incusd/internal/state"
)

func isOverlayKey(key string) bool { return key == "bridge.mode" || strings.HasPrefix(key, "overlay.") }

// leasesToKeep returns the dynamic leases of a bridge that becomes an overlay, as state.EntityUpdate.Leases. byMember has
// the leases of the members that have answered, by ID. The addresses of running containers on any other member are
// unknown, so that is an error.
func leasesToKeep(view *raftstore.View, bridge *state.Entity, byMember map[string][]api.NetworkLease) (map[string][]string, error) {
	kept := map[string][]string{}
	for _, m := range view.Members() {
		leases, answered := byMember[m.ID]
		own := map[string]bool{} // a lease may be left from an instance that has moved
		for _, i := range view.InstancesOn(m.ID) {
			_, devices := view.Expand(i)
			for name, device := range devices {
				if on := view.BridgeOf(i.Project, device); on == nil || on.ID != bridge.ID {
					continue
				}
				if i.Running && !answered {
					return nil, api.Errorf(api.Unavailable, "Cannot convert network %q: member %q has running instances on it and does not respond", bridge.Name, m.Name).
						WithHint("their addresses must be checked for conflicts; retry when the member is online")
				}
				for _, holder := range i.LeaseHolders(name, device) {
					own[holder] = true
				}
			}
		}
		for _, lease := range leases {
			if holder := state.LeaseHolder(lease); holder != "" && own[holder] {
				kept[holder] = append(kept[holder], lease.Address)
			}
		}
	}
	return kept, nil
}

// OverlayLeases lists the addresses of an overlay: its gateway, the members' hosts and the instances. If member is not
// empty, it omits those of other members.
func OverlayLeases(view *raftstore.View, overlay *state.Entity, member string) []api.NetworkLease {
	leases := []api.NetworkLease{}
	keys := []string{"ipv4.address", "ipv6.address"}
	for _, key := range keys {
		if address, _, ok := strings.Cut(overlay.Config[key], "/"); ok {
			leases = append(leases, api.NetworkLease{Hostname: overlay.Name + ".gw", Address: address, Type: "gateway", Project: overlay.Project})
		}
	}
	for _, e := range view.Endpoints(overlay.ID) {
		if member != "" && e.MemberID != member {
			continue
		}
		lease := api.NetworkLease{Hwaddr: e.HWAddr, Location: view.MemberName(e.MemberID), Project: overlay.Project}
		i, isNIC := view.Instance(e.InstanceID)
		var device map[string]string
		if isNIC {
			_, devices := view.Expand(i)
			lease.Hostname, device = i.Name, devices[e.Device]
		} else if !view.Cluster().Enabled {
			continue // a standalone server does not use its address
		}
		for n, address := range []string{e.IPv4, e.IPv6} {
			lease.Address = address
			switch {
			case address == "":
				continue
			case !isNIC:
				lease.Hostname, lease.Type = lease.Location+".host", "host"
			case device[keys[n]] != "":
				lease.Type = "static"
			default:
				lease.Type = "dynamic"
			}
			leases = append(leases, lease)
		}
	}
	return leases
}
