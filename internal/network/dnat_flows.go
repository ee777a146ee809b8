package network

import (
	"errors"
	"net"
	"net/netip"
	"slices"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
)

// dropStaleFlows deletes the conntrack entries that a change of DNAT rules has outdated. Rules see only the first packet
// of a flow, so a UDP client that keeps sending would otherwise never reach the new target. TCP connections continue.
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

// staleFlows selects the UDP flows whose destination differs under the new rules.
type staleFlows struct {
	before, after []DNAT
	local         map[netip.Addr]bool
}

// MatchConntrackFlow implements netlink.CustomConntrackFilter.
func (s staleFlows) MatchConntrackFlow(flow *netlink.ConntrackFlow) bool {
	if flow.Forward.Protocol != unix.IPPROTO_UDP {
		return false
	}
	original, _ := netip.AddrFromSlice(flow.Forward.DstIP)
	actual, _ := netip.AddrFromSlice(flow.Reverse.SrcIP)
	to := netip.AddrPortFrom(original.Unmap(), flow.Forward.DstPort)
	if target, ok := s.translate(s.after, to); ok {
		return target != netip.AddrPortFrom(actual.Unmap(), flow.Reverse.SrcPort)
	}
	_, wasTranslated := s.translate(s.before, to)
	return wasTranslated
}

// translate returns the target that rules give to a UDP packet.
func (s staleFlows) translate(rules []DNAT, to netip.AddrPort) (netip.AddrPort, bool) {
	for _, r := range rules {
		switch {
		case r.Listen != to.Addr() && !(r.Listen.IsUnspecified() && r.Listen.Is4() == to.Addr().Is4() && s.local[to.Addr()]):
		case r.Protocol == "":
			return netip.AddrPortFrom(r.Target, to.Port()), true
		case r.Protocol == "udp" && r.ListenPorts.Contains(to.Port()):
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

// DropFlowsTo deletes the conntrack entries of the UDP flows that are redirected to some targets, so that their next packet
// passes the rules again.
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
	return flow.Forward.Protocol == unix.IPPROTO_UDP && !flow.Forward.DstIP.Equal(flow.Reverse.SrcIP) && slices.Contains(targets, actual.Unmap())
}
