package state

import (
	"cmp"
	"fmt"
	"maps"
	"net/netip"
	"slices"

	"github.com/hashicorp/go-memdb"

	"incusd/api"
	"incusd/internal/base/collect"
	"incusd/internal/config/aclrule"
	"incusd/internal/config/proxyaddr"
)

// Only one member translates the port of a proxy device with NAT, or of a forward that is not cluster-wide. A container on another
// member passes the NAT of its network on the way there, and arrives with its member's address. So such a port cannot lead to a
// service for which an ACL distinguishes the containers behind NAT from their members.

// A memberPort is a service of a NIC that is published at an address of one member.
type memberPort struct {
	kind           bypassKind
	device, listen string
	// service has the protocol and the ports in the container, and an address of the IP version.
	service proxyaddr.Address
}

func (b RelayBypass) describeAtMember(i *Instance) (cause, next string) {
	port := fmt.Sprintf("Proxy device %q of", b.Device)
	if b.kind == byForward {
		port = fmt.Sprintf("The forward %s to", b.listen)
	}
	cause = fmt.Sprintf("%s instance %q in project %q listens on one member's own address, ", port, i.Name, i.Project) +
		"where containers of other members arrive with their member's address, " +
		fmt.Sprintf("and bypass the rule of network ACL %q for the source %.80q", b.ACL, b.rule.Source)
	return cause, "publish the port with a floating forward on an overlay, or limit the rule to other ports or sources"
}

// A bypassFinder finds the bypasses of instances in one view, which must not change meanwhile. It computes what the instances have
// in common once, and only if one needs it.
type bypassFinder struct {
	view    *View
	hosts   func() []*Member
	subnets func() []natSubnet
	// targets caches the results of targetsOn by network ID.
	targets map[string]map[netip.Addr][]forwardedService
}

// A forwardedService is a service that a forward of one member leads to.
type forwardedService struct {
	forward *Forward
	service proxyaddr.Address
}

func newBypassFinder(v *View) *bypassFinder {
	return &bypassFinder{view: v, hosts: lazily(v.containerHosts), subnets: lazily(func() []natSubnet { return natSubnets(v.txn) })}
}

// lazily returns a function that calls compute at most once.
func lazily[T any](compute func() T) func() T {
	var value T
	return func() T {
		if compute != nil {
			value, compute = compute(), nil
		}
		return value
	}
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
				b.kind, b.Device, b.listen = port.kind, port.device, port.listen
				all = append(all, b)
			}
		}
	}
	return all
}

func (v *View) containerHosts() []*Member {
	return slices.DeleteFunc(membersIn(v.txn, MemberActive), func(m *Member) bool { return v.IsWitness(m.ID) })
}

// memberPorts returns those of a NIC. The state does not know which NIC has a DHCP lease of an ordinary bridge, so a forward to one
// counts for none.
func (f *bypassFinder) memberPorts(i *Instance, devices map[string]map[string]string, nic string, bridge *Entity) (all []memberPort) {
	var own []netip.Addr
	for _, family := range families {
		if a := f.view.bridgedNIC(i, nic, devices[nic], bridge, family).Address; a.IsValid() {
			own = append(own, a)
		}
	}
	for _, name := range slices.Sorted(maps.Keys(devices)) {
		device := devices[name]
		if isNAT, _ := api.ParseBool(device["nat"]); device["type"] != "proxy" || !isNAT || proxyListenAddress(device).IsLoopback() {
			continue
		}
		if connect, err := proxyaddr.Parse(device["connect"]); err == nil && (connect.IP.IsUnspecified() || slices.Contains(own, connect.IP)) {
			all = append(all, memberPort{byNATProxy, name, device["listen"], connect})
		}
	}
	for _, address := range own {
		for _, t := range f.targetsOn(bridge)[address] {
			if bridge.IsOverlay() || t.forward.MemberID == i.MemberID {
				all = append(all, memberPort{byForward, nic, t.forward.Listen, t.service})
			}
		}
	}
	return all
}

// targetsOn returns the services on a bridge that forwards of one member lead to, by address.
func (f *bypassFinder) targetsOn(bridge *Entity) map[netip.Addr][]forwardedService {
	if known, ok := f.targets[bridge.ID]; ok {
		return known
	}
	targets := map[netip.Addr][]forwardedService{}
	for _, forward := range f.view.Forwards(bridge.ID) {
		if forward.MemberID == "" {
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
