package network

import (
	"bytes"
	"net"
	"slices"

	"incusd/api"
)

// checkRouterRanges rejects addresses for the routers of other networks if the DHCP server would give out the same.
// Unchanged values are not checked.
func checkRouterRanges(config, stored map[string]string) error {
	for _, f := range []struct{ family, managed string }{{"ipv4", "ipv4.dhcp"}, {"ipv6", "ipv6.dhcp.stateful"}} {
		involved := []string{f.family + ".address", f.family + ".dhcp", f.managed, f.family + ".dhcp.ranges", f.family + ".ovn.ranges"}
		if config[f.family+".ovn.ranges"] == "" || same(config, stored, involved) {
			continue
		}
		if err := checkRouterRangesOf(f.family, f.managed, Normalize("bridge", config)); err != nil {
			return err
		}
	}
	return nil
}

func same(a, b map[string]string, keys []string) bool {
	return !slices.ContainsFunc(keys, func(key string) bool { return a[key] != b[key] })
}

func checkRouterRangesOf(family, managed string, config map[string]string) error {
	_, subnet, err := net.ParseCIDR(config[family+".address"])
	if err != nil || config[family+".dhcp"] == "false" {
		return nil // DHCP gives nothing out, or the address is not chosen yet
	}
	routers, given := config[family+".ovn.ranges"], config[family+".dhcp.ranges"]
	for _, r := range api.ParseList(routers) {
		first, last, err := parseRange(r)
		if err != nil {
			return err
		}
		if !subnet.Contains(first) || !subnet.Contains(last) {
			return api.Errorf(api.ConfigInvalid, "The range %s in %q is not in the network %s", r, family+".ovn.ranges", subnet)
		}
		if config[managed] == "false" || family == "ipv6" && config[managed] == "" {
			continue // without stateful DHCP, hosts choose their IPv6 addresses themselves
		}
		if given == "" {
			return api.Errorf(api.ConfigInvalid, "%q must be used in conjunction with non-overlapping %q when DHCP is enabled",
				family+".ovn.ranges", family+".dhcp.ranges").
				WithHint("set the DHCP range with %s=FIRST-LAST", family+".dhcp.ranges")
		}
		for _, g := range api.ParseList(given) {
			from, to, err := parseRange(g)
			if err == nil && bytes.Compare(first.To16(), to.To16()) <= 0 && bytes.Compare(from.To16(), last.To16()) <= 0 {
				return api.Errorf(api.ConfigInvalid, "The range %s in %q overlaps with %s in %q", r, family+".ovn.ranges", g, family+".dhcp.ranges")
			}
		}
	}
	return nil
}

// checkDHCPRanges reports a DHCP range outside the bridge's subnet. That does not reject an update: an administrator
// may change the bridge's address first and the ranges later.
func checkDHCPRanges(n Network) error {
	for _, f := range []struct {
		family string
		gives  bool
	}{{"ipv4", true}, {"ipv6", n.Config["ipv6.dhcp.stateful"] == "true"}} {
		_, subnet, err := net.ParseCIDR(address(n, f.family+".address"))
		if err != nil || !f.gives || n.Config[f.family+".dhcp"] == "false" {
			continue
		}
		for _, r := range api.ParseList(n.Config[f.family+".dhcp.ranges"]) {
			if first, last, err := parseRange(r); err == nil && (!subnet.Contains(first) || !subnet.Contains(last)) {
				return api.Errorf(api.ConfigInvalid, "The DHCP range %s in %q is outside the bridge's subnet %s", r, f.family+".dhcp.ranges", subnet).
					WithHint("change the range or the address: incus network set %s %s.dhcp.ranges=FIRST-LAST", n.Name, f.family)
			}
		}
	}
	return nil
}
