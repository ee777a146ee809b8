package wireguard

import (
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"syscall"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"incusd/api"
	"incusd/internal/base/collect"
)

// mainPriority is that of the kernel's routing rule for the main table.
const mainPriority = 32766

// keepMainTable keeps a routing rule that sends a prefix to the main table, directly before the first rule that could send it
// elsewhere, such as that of another VPN. A host without such a rule gets none.
//
// A fixed low priority would break those VPNs. The kernel gives a rule without a priority one less than the lowest in use, and
// wg-quick relies on that for the order of its rules.
func keepMainTable(prefix netip.Prefix) error {
	rules, err := netlink.RuleList(netlink.FAMILY_V6)
	if err != nil {
		return nil // the kernel has no policy routing, or a change has interrupted the list, and the next call repeats it
	}
	isRival := func(r netlink.Rule) bool {
		mayMatch := r.Dst == nil || r.Invert || destinationOf(r).Overlaps(prefix)
		return mayMatch && r.Priority < mainPriority && r.Table != unix.RT_TABLE_MAIN && r.Table != unix.RT_TABLE_LOCAL
	}
	wanted, isNeeded := planRule(rules, isRival)
	isWanted := func(r netlink.Rule) bool { return isNeeded && isOwnRule(r, prefix) && r.Priority == wanted }
	if isNeeded && !slices.ContainsFunc(rules, isWanted) {
		if err := netlink.RuleAdd(ownRule(prefix, wanted)); err != nil && !errors.Is(err, syscall.EEXIST) {
			return fmt.Errorf("add the routing rule of the mesh: %w", err)
		}
	}
	rules = slices.DeleteFunc(rules, isWanted)
	deleteOwnRules(rules, prefix)
	if slices.ContainsFunc(rules, isRival) && !leadsToMesh(prefix) {
		return api.Errorf(api.AddressUnreach, "A routing rule takes the addresses of the mesh, %s", prefix).
			WithHint("give that rule a higher number than the rule for the table local; see ip -6 rule")
	}
	return nil
}

// planRule returns the priority for the rule of a prefix. The rule for the local table must stay ahead, or the host would not
// receive at its own addresses. So a rival before that rule, or with the same priority, cannot be preceded.
func planRule(rules []netlink.Rule, isRival func(netlink.Rule) bool) (priority int, isNeeded bool) {
	local := slices.IndexFunc(rules, func(r netlink.Rule) bool { return r.Table == unix.RT_TABLE_LOCAL })
	if local < 0 {
		return 0, false
	}
	rival, isNeeded := collect.Find(rules[local:], isRival)
	return max(rival.Priority-1, rules[local].Priority), isNeeded
}

// ownRule has the protocol kernel, because systemd-networkd deletes all other rules that it has not configured.
func ownRule(prefix netip.Prefix, priority int) *netlink.Rule {
	rule := netlink.NewRule()
	rule.Family, rule.Dst, rule.Priority = netlink.FAMILY_V6, toIPNet(prefix), priority
	rule.Table, rule.Protocol = unix.RT_TABLE_MAIN, unix.RTPROT_KERNEL
	return rule
}

func isOwnRule(r netlink.Rule, prefix netip.Prefix) bool {
	return r.Protocol == unix.RTPROT_KERNEL && r.Table == unix.RT_TABLE_MAIN && r.Dst != nil && destinationOf(r) == prefix
}

func deleteOwnRules(rules []netlink.Rule, prefix netip.Prefix) {
	for _, r := range rules {
		if isOwnRule(r, prefix) {
			_ = netlink.RuleDel(ownRule(prefix, r.Priority)) // it does no harm if it stays
		}
	}
}

func destinationOf(r netlink.Rule) netip.Prefix {
	address, _ := netip.AddrFromSlice(r.Dst.IP)
	bits, _ := r.Dst.Mask.Size()
	return netip.PrefixFrom(address, bits)
}

// leadsToMesh reports whether the host routes a prefix to an interface of a mesh.
func leadsToMesh(prefix netip.Prefix) bool {
	routes, err := netlink.RouteGet(prefix.Addr().Next().AsSlice()) // no member has this address
	if err != nil || len(routes) == 0 {
		return false
	}
	link, err := netlink.LinkByIndex(routes[0].LinkIndex)
	return err == nil && strings.HasPrefix(link.Attrs().Name, namePrefix)
}
