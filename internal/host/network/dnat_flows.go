package network

import (
	"errors"
	"net"
	"net/netip"
	"reflect"
	"slices"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"incusd/internal/base/collect"
)

// dropStaleFlows deletes the conntrack entries that a change of DNAT rules has outdated. Rules see only the first packet
// of a flow, so a UDP client or a GRE tunnel that keeps sending would otherwise never reach the new target. Only TCP
// connections continue: they end by themselves, and the next one passes the rules.
func dropStaleFlows(before, after []DNAT) error {
	addresses, err := net.InterfaceAddrs()
	if err != nil {
		return err
	}
	stale := staleFlows{before: before, after: after, local: map[netip.Addr]bool{}}
	for _, a := range addresses {
		if prefix, err := netip.ParsePrefix(a.String()); err == nil && !prefix.Addr().IsLoopback() {
			stale.local[prefix.Addr()] = true
		}
	}
	for family, is4 := range map[netlink.InetFamily]bool{unix.AF_INET: true, unix.AF_INET6: false} {
		if slices.ContainsFunc(slices.Concat(before, after), func(r DNAT) bool { return r.Protocol != "tcp" && r.Target.Is4() == is4 }) {
			_, failed := netlink.ConntrackDeleteFilters(netlink.ConntrackTable, family, stale)
			err = errors.Join(err, failed)
		}
	}
	return err
}

// changedRules omits from both lists the rules of each listen address that has the same rules before and after.
func changedRules(before, after []DNAT) (from, to []DNAT) {
	byListen := func(rules []DNAT) map[netip.Addr][]DNAT {
		groups := map[netip.Addr][]DNAT{}
		for _, r := range rules {
			groups[r.Listen] = append(groups[r.Listen], r)
		}
		return groups
	}
	if slices.ContainsFunc(slices.Concat(before, after), func(r DNAT) bool { return r.Listen.IsUnspecified() }) {
		return before, after // such a rule competes with those of every address
	}
	old, next := byListen(before), byListen(after)
	changed := map[netip.Addr]bool{}
	for _, groups := range []map[netip.Addr][]DNAT{old, next} {
		for listen := range groups {
			changed[listen] = !reflect.DeepEqual(old[listen], next[listen])
		}
	}
	hasChanged := func(r DNAT) bool { return changed[r.Listen] }
	return collect.Filter(before, hasChanged), collect.Filter(after, hasChanged)
}

// staleFlows selects the flows, except TCP connections, whose destination differs under the new rules.
type staleFlows struct {
	before, after []DNAT
	local         map[netip.Addr]bool
}

// MatchConntrackFlow implements netlink.CustomConntrackFilter.
func (s staleFlows) MatchConntrackFlow(flow *netlink.ConntrackFlow) bool {
	protocol := flow.Forward.Protocol
	if protocol == unix.IPPROTO_TCP {
		return false
	}
	endpoint := func(ip net.IP, port uint16) netip.AddrPort {
		address, _ := netip.AddrFromSlice(ip)
		return netip.AddrPortFrom(address.Unmap(), port)
	}
	to, actual := endpoint(flow.Forward.DstIP, flow.Forward.DstPort), endpoint(flow.Reverse.SrcIP, flow.Reverse.SrcPort)
	if target, ok := s.translate(s.after, protocol, to); ok {
		return target != actual
	}
	if _, wasTranslated := s.translate(s.before, protocol, to); wasTranslated {
		return true
	}
	// If the former target sent first, and from the listen address, its peer's packets are replies, which pass no rule.
	to, actual = endpoint(flow.Reverse.DstIP, flow.Reverse.DstPort), endpoint(flow.Forward.SrcIP, flow.Forward.SrcPort)
	former, wasTranslated := s.translate(s.before, protocol, to)
	target, _ := s.translate(s.after, protocol, to)
	return wasTranslated && former == actual && target != actual
}

// translate returns the target that rules give to a packet of an IP protocol other than TCP.
func (s staleFlows) translate(rules []DNAT, protocol uint8, to netip.AddrPort) (netip.AddrPort, bool) {
	for _, r := range rules {
		switch {
		case r.Listen != to.Addr() && !(r.Listen.IsUnspecified() && r.Listen.Is4() == to.Addr().Is4() && s.local[to.Addr()]):
		case to.Port() == dnsPort && slices.Contains(r.Resolvers, to.Addr()):
		case r.Protocol == "":
			return netip.AddrPortFrom(r.Target, to.Port()), true
		case r.Protocol == "udp" && protocol == unix.IPPROTO_UDP && r.ListenPorts.Contains(to.Port()):
			return netip.AddrPortFrom(r.Target, r.targetPort(to.Port())), true
		}
	}
	return netip.AddrPort{}, false
}

// targetPort returns the counterpart of a listen port.
func (r DNAT) targetPort(port uint16) uint16 {
	if r.TargetPorts.Count() == 1 {
		return r.TargetPorts[0].First
	}
	index := 0
	for _, listen := range r.ListenPorts {
		if listen.First <= port && port <= listen.Last {
			index += int(port - listen.First)
			break
		}
		index += int(listen.Last-listen.First) + 1
	}
	for _, target := range r.TargetPorts {
		if index <= int(target.Last-target.First) {
			return target.First + uint16(index)
		}
		index -= int(target.Last-target.First) + 1
	}
	return port
}

// DropFlowsTo deletes the conntrack entries of the flows, except TCP connections, that are redirected to some targets, so
// that their next packet passes the rules again.
func DropFlowsTo(targets []netip.Addr) (err error) {
	for family, is4 := range map[netlink.InetFamily]bool{unix.AF_INET: true, unix.AF_INET6: false} {
		if slices.ContainsFunc(targets, func(a netip.Addr) bool { return a.Is4() == is4 }) {
			_, failed := netlink.ConntrackDeleteFilters(netlink.ConntrackTable, family, flowsTo(targets))
			err = errors.Join(err, failed)
		}
	}
	return err
}

type flowsTo []netip.Addr

// MatchConntrackFlow implements netlink.CustomConntrackFilter.
func (targets flowsTo) MatchConntrackFlow(flow *netlink.ConntrackFlow) bool {
	actual, _ := netip.AddrFromSlice(flow.Reverse.SrcIP)
	isRedirected := !flow.Forward.DstIP.Equal(flow.Reverse.SrcIP)
	return flow.Forward.Protocol != unix.IPPROTO_TCP && isRedirected && slices.Contains(targets, actual.Unmap())
}
