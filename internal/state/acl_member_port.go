package state

import (
	"cmp"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"sync"

	"github.com/hashicorp/go-memdb"

	"incusd/api"
	"incusd/internal/base/collect"
	"incusd/internal/config/aclrule"
	"incusd/internal/config/proxyaddr"
)

// Only one member translates the port of a proxy device with NAT, or of a forward that is not cluster-wide. A container on another
// member passes the NAT of its network on the way there, and arrives with its member's address. So such a port cannot lead to a
// service for which an ACL distinguishes the containers behind NAT from their members.
//
// On an ordinary bridge, the forwards of all members count, because no rule may block the failover that brings a NIC to one of them.

// A memberPort is a service of a NIC that is published at an address of one member.
type memberPort struct {
	kind           bypassKind
	device, listen string
	// onlyOn is the ID of the member on which the NIC must be for the port to reach it; empty for any member.
	onlyOn string
	// service has the protocol and the ports in the container, and an address of the IP version.
	service proxyaddr.Address
}

func (b RelayBypass) describeAtMember(i *Instance) (cause, next string) {
	port := fmt.Sprintf("Proxy device %q of", b.Device)
	next = "publish the port with a floating forward on an overlay, or limit the rule to other ports or sources"
	switch b.kind {
	case byForward:
		port = fmt.Sprintf("The forward %s to", b.listen)
	case byUnknownTarget:
		port = fmt.Sprintf("The forward %s to an unknown NIC that may belong to", b.listen)
		next = "set that address as ipv4.address or ipv6.address of the NIC that has it; or " + next
	}
	cause = fmt.Sprintf("%s instance %q in project %q listens on one member's own address, ", port, i.Name, i.Project) +
		"where containers of other members arrive with their member's address, " +
		fmt.Sprintf("and bypass the rule of network ACL %q for the source %.80q", b.ACL, b.rule.Source)
	if b.onlyOn != "" && b.onlyOn != i.MemberID {
		cause += ", once the instance moves to the member of that forward"
	}
	return cause, next
}

// A bypassFinder finds the bypasses of instances in one view, which must not change meanwhile. It computes what the instances have
// in common once, and only if one needs it.
type bypassFinder struct {
	view    *View
	hosts   func() []*Member
	subnets func() []natSubnet
	// withFloating makes cluster-wide forwards count as memberPorts, although they bypass no rule.
	withFloating bool
	// targets caches the results of targetsOn by network ID.
	targets map[string]map[netip.Addr][]forwardedService
	// configured caches the addresses of isConfigured by member ID.
	configured map[string]map[bridgeAddress]bool
}

// A forwardedService is a service that a forward of one member leads to.
type forwardedService struct {
	forward *Forward
	service proxyaddr.Address
}

func (s forwardedService) portOf(bridge *Entity, nic string, kind bypassKind) memberPort {
	return memberPort{kind, nic, s.forward.Listen, keyIf(!bridge.IsOverlay(), s.forward.MemberID), s.service}
}

func newBypassFinder(v *View) *bypassFinder {
	subnets := func() []natSubnet { return natSubnets(v.txn) }
	return &bypassFinder{view: v, hosts: sync.OnceValue(v.containerHosts), subnets: sync.OnceValue(subnets)}
}

// memberBypasses returns the rules on containers that do not hold at the memberPorts of an instance with these expanded devices.
func (f *bypassFinder) memberBypasses(i *Instance, devices map[string]map[string]string) (all []RelayBypass) {
	for _, nic := range slices.Sorted(maps.Keys(devices)) {
		bridge := bridgeOf(f.view.txn, i.Project, devices[nic])
		if bridge == nil {
			continue
		}
		policy, _ := f.view.ACLPolicyOf(i.Project, devices[nic]) // a NIC with an error is not plugged
		if !slices.ContainsFunc(policy.ACLs, (*ACL).hasIngressSource) || len(f.hosts()) < 2 {
			continue
		}
		for _, port := range f.memberPorts(i, devices, nic, bridge) {
			for _, b := range policy.rulesOnClients(port.service, f.behindNAT(bridge, port.service.IP)) {
				b.kind, b.Device, b.listen, b.onlyOn = port.kind, port.device, port.listen, port.onlyOn
				all = append(all, b)
			}
		}
	}
	return all
}

func (v *View) containerHosts() []*Member {
	return slices.DeleteFunc(membersIn(v.txn, MemberActive), func(m *Member) bool { return v.IsWitness(m.ID) })
}

// memberPorts returns those of a NIC.
func (f *bypassFinder) memberPorts(i *Instance, devices map[string]map[string]string, nic string, bridge *Entity) (all []memberPort) {
	var own []netip.Addr
	for _, family := range families {
		known := f.view.bridgedNIC(i, nic, devices[nic], bridge, family)
		if known.Address.IsValid() {
			own = append(own, known.Address)
		}
		if !bridge.IsOverlay() {
			all = append(all, f.leasedPorts(bridge, known, family, devices[nic])...)
		}
	}
	for _, name := range slices.Sorted(maps.Keys(devices)) {
		device := devices[name]
		if isNAT, _ := api.ParseBool(device["nat"]); device["type"] != "proxy" || !isNAT || proxyListenAddress(device).IsLoopback() {
			continue
		}
		if connect, err := proxyaddr.Parse(device["connect"]); err == nil && (connect.IP.IsUnspecified() || slices.Contains(own, connect.IP)) {
			all = append(all, memberPort{kind: byNATProxy, device: name, listen: device["listen"], service: connect})
		}
	}
	for _, address := range own {
		for _, t := range f.targetsOn(bridge)[address] {
			all = append(all, t.portOf(bridge, nic, byForward))
		}
	}
	return all
}

// leasedPorts returns the forwards to the lease of a NIC on an ordinary bridge. A NIC without a configured address also gets those
// to an address that no NIC is known to have had, such as a DHCPv6 lease or one that a guest has chosen.
func (f *bypassFinder) leasedPorts(bridge *Entity, nic BridgedNIC, of family, device map[string]string) (all []memberPort) {
	targets := f.targetsOn(bridge)
	for _, address := range slices.SortedFunc(maps.Keys(targets), netip.Addr.Compare) {
		for _, t := range targets[address] {
			if address.Is4() != (of == ipv4) || address == nic.Address {
				continue
			}
			lessee, isLeased := t.forward.Lessees[address.String()]
			_, isReserved := t.forward.Reserved[address.String()]
			switch {
			case isLeased && lessee == nic.HWAddr:
				all = append(all, t.portOf(bridge, nic.Device, byForward))
			case isLeased || isReserved || device[string(of)+".address"] != "" || !f.view.Has(FeatureLeasedTargets):
			case !f.isConfigured(bridge, t.forward.MemberID, address):
				all = append(all, t.portOf(bridge, nic.Device, byUnknownTarget))
			}
		}
	}
	return all
}

// isConfigured reports whether the state knows a NIC with an address on a member's own bridge.
func (f *bypassFinder) isConfigured(bridge *Entity, member string, address netip.Addr) bool {
	if _, ok := f.configured[member]; !ok {
		known := map[bridgeAddress]bool{}
		for _, i := range f.view.InstancesOn(member) {
			for _, at := range bridgeAddressesOf(f.view.txn, i) {
				known[at.bridgeAddress] = true
			}
		}
		collect.Put(&f.configured, member, known)
	}
	return f.configured[member][bridgeAddress{bridge.ID, keyIf(asOverlay(bridge) == nil, member), address.String()}]
}

// targetsOn returns the services on a bridge that forwards of one member lead to, by address.
func (f *bypassFinder) targetsOn(bridge *Entity) map[netip.Addr][]forwardedService {
	if known, ok := f.targets[bridge.ID]; ok {
		return known
	}
	targets := map[netip.Addr][]forwardedService{}
	for _, forward := range f.view.Forwards(bridge.ID) {
		if forward.MemberID == "" && !f.withFloating {
			continue
		}
		for _, service := range forward.services() {
			targets[service.IP] = append(targets[service.IP], forwardedService{forward, service})
		}
	}
	collect.Put(&f.targets, bridge.ID, targets)
	return targets
}

// services returns the addresses, protocols and ports that a validated forward leads to.
func (f *Forward) services() (all []proxyaddr.Address) {
	if target, err := netip.ParseAddr(f.Config[api.ForwardTargetKey]); err == nil {
		for _, protocol := range []string{"tcp", "udp"} {
			all = append(all, proxyaddr.Address{Network: protocol, IP: target, Ports: api.Ports{{First: 1, Last: 65535}}})
		}
	}
	for _, p := range f.Ports {
		service := proxyaddr.Address{Network: p.Protocol}
		service.IP, _ = netip.ParseAddr(p.TargetAddress)
		service.Ports, _ = api.ParsePorts(cmp.Or(p.TargetPort, p.ListenPort))
		all = append(all, service)
	}
	return all
}

// A natSubnet is a subnet of a managed bridge with outbound NAT.
type natSubnet struct {
	networkID string
	isOverlay bool
	subnet    netip.Prefix
}

func natSubnets(txn *memdb.Txn) (all []natSubnet) {
	for _, e := range entitiesOf(txn, EntityNetwork) {
		for _, f := range families {
			gateway, err := netip.ParsePrefix(e.Config[string(f)+".address"])
			if hasNAT, _ := api.ParseBool(e.Config[string(f)+".nat"]); err == nil && hasNAT && e.Type == "bridge" && !e.Deleting {
				all = append(all, natSubnet{e.ID, e.IsOverlay(), gateway.Masked()})
			}
		}
	}
	return all
}

// changesNAT reports whether the command has changed the NAT of an existing network.
func (tx *transaction) changesNAT() bool {
	return len(tx.changed) > 0 && !tx.createsEntity() && !slices.Equal(natSubnets(tx.before), natSubnets(tx.Txn))
}

// behindNAT returns how the sources in the rules of a NIC on a bridge treat the containers of other members, in the IP version of like.
func (f *bypassFinder) behindNAT(bridge *Entity, like netip.Addr) func(*ACL, aclrule.Subjects) sourceMatch {
	members := f.memberRanges(like)
	return func(acl *ACL, source aclrule.Subjects) sourceMatch {
		ranges := slices.Clone(source.Ranges)
		for _, name := range source.Sets {
			if set, ok := f.view.AddressSet(acl.Project, name); ok {
				ranges = append(ranges, set.Ranges()...)
			}
		}
		// On an ordinary bridge, @internal and the names of ACLs cover only the NICs of the same member.
		isNamed := func(n natSubnet) bool {
			if n.subnet.Addr().Is4() != like.Is4() {
				return false
			}
			whole := aclrule.RangeOf(n.subnet)
			overlaps := func(r aclrule.Range) bool { return !r.Last.Less(whole.First) && !whole.Last.Less(r.First) }
			return n.isOverlay && (len(source.ACLs) > 0 || source.Internal && n.networkID == bridge.ID) ||
				slices.ContainsFunc(ranges, overlaps)
		}
		switch {
		case source.IsAny() || source.External || len(aclrule.Subtract(members, ranges)) == 0:
			return matchesAnyway
		case slices.ContainsFunc(f.subnets(), isNamed):
			return matchesHidden
		}
		return matchesNone
	}
}

// memberRanges returns the cluster addresses of the members with containers. If one has none in the IP version of like, it returns
// all addresses of that version.
func (f *bypassFinder) memberRanges(like netip.Addr) (all []aclrule.Range) {
	for _, m := range f.hosts() {
		own, err := netip.ParseAddrPort(m.Address)
		a := own.Addr().Unmap()
		if err != nil || a.Is4() != like.Is4() {
			return []aclrule.Range{aclrule.RangeOf(netip.PrefixFrom(like, 0))}
		}
		all = append(all, aclrule.Range{First: a, Last: a})
	}
	return all
}
