package api

import (
	"net/netip"

	"incusd/api"
	"incusd/internal/raftstore"
	"incusd/internal/state"
	"incusd/internal/workload/entities"
)

// allocationsGet lists the addresses of networks and of the instances there: GET /1.0/network-allocations. As in Incus, the
// answer always has the objects. A restricted client gets those of its own networks and instances.
func (s *Server) allocationsGet(c *call, view *raftstore.View, scope projectScope) (reply, error) {
	all := []api.NetworkAllocation{}
	owners := ownersOfAddresses(view)
	for _, row := range entities.NetworkRows(view, scope.name, scope.all) {
		first := len(all)
		nat := func(a netip.Addr) bool {
			on, _ := api.ParseBool(row.Config[family(a)+".nat"])
			return on
		}
		for _, key := range []string{"ipv4.address", "ipv6.address"} {
			own, err := netip.ParsePrefix(row.Config[key])
			if err != nil || c.caller.mayUse(row.Project) != nil {
				continue // the value is "none", or not for this caller
			}
			all = append(all, api.NetworkAllocation{
				Address: own.String(), UsedBy: networkRow{name: row.Name, managed: row}.url(), Type: "network", NAT: nat(own.Addr()),
			})
		}
		for _, f := range view.Forwards(row.ID) {
			if listen, err := netip.ParseAddr(f.Listen); err == nil && c.caller.mayUse(row.Project) == nil {
				all = append(all, api.NetworkAllocation{Address: netip.PrefixFrom(listen, listen.BitLen()).String(), UsedBy: f.URL(row), Type: "network-forward"})
			}
		}
		leases, err := s.leases(c, view, row.Project, row.Name)
		if err != nil {
			return reply{}, err
		}
		for _, lease := range leases {
			address, err := netip.ParseAddr(lease.Address)
			if err == nil && lease.Type == "host" && c.caller.mayUse(row.Project) == nil { // a member's own address on an overlay
				all = append(all, api.NetworkAllocation{
					Address: netip.PrefixFrom(address, address.BitLen()).String(), UsedBy: networkRow{name: row.Name, managed: row}.url(),
					Type: "network", NAT: nat(address), Hwaddr: lease.Hwaddr,
				})
			}
			owner, known := owners[lease.Hwaddr]
			if e, ok := view.EndpointAt(row.ID, address); ok {
				owner, known = view.Instance(e.InstanceID)
			}
			if err != nil || !known || isGateway(lease) || c.caller.mayUse(owner.Project) != nil {
				continue
			}
			all = append(all, api.NetworkAllocation{
				Address: netip.PrefixFrom(address, address.BitLen()).String(), UsedBy: owner.URL(), Type: "instance", NAT: nat(address), Hwaddr: lease.Hwaddr,
			})
		}
		for n := first; n < len(all); n++ {
			all[n].Network = row.Name
		}
	}
	return ok(view, all), nil
}

// family returns the beginning of the keys of a network that are about such addresses.
func family(a netip.Addr) string {
	if a.Is4() {
		return "ipv4"
	}
	return "ipv6"
}

// ownersOfAddresses returns the instances by the MAC addresses of their interfaces.
func ownersOfAddresses(view *raftstore.View) map[string]*state.Instance {
	owners := make(map[string]*state.Instance)
	for _, i := range view.Instances("") {
		_, devices := view.Expand(i)
		for name, device := range devices {
			if device["type"] == "nic" {
				owners[i.HWAddr(name, device)] = i
			}
		}
	}
	return owners
}
