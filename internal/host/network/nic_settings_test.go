package network

import (
	"strings"
	"testing"

	"github.com/vishvananda/netlink"
)

// settings are all that an interface can have.
func settings() Settings {
	return Settings{
		Host: Host{IPv4: "10.77.0.5", IPv6: "fd42::5"}, Ingress: 1 << 20, Egress: 1 << 20, Routes: []string{"10.78.0.0/24", "fd43::/64"},
		Filter: Filter{MAC: true, IPv4: true, IPv6: true}, Isolated: true,
	}
}

// traces lists what there is of an interface outside of it, and its limit.
func traces(t *testing.T, hostName string) string {
	t.Helper()
	var found []string
	if strings.Contains(rules(t), filterTable(hostName)+" ") {
		found = append(found, "rules")
	}
	for _, subnet := range settings().Routes {
		to, err := netlink.ParseIPNet(subnet)
		must(t, err)
		routes, err := netlink.RouteListFiltered(netlink.FAMILY_ALL, &netlink.Route{Dst: to}, netlink.RT_FILTER_DST)
		must(t, err)
		if len(routes) > 0 {
			found = append(found, subnet)
		}
	}
	if link, _ := find(hostName); link != nil {
		queues, err := netlink.QdiscList(link)
		must(t, err)
		for _, q := range queues {
			if q.Type() == "tbf" {
				found = append(found, "limit")
			}
		}
	}
	return strings.Join(found, " ")
}

func TestNICSettingsChangeLiveAndAreRemovedOnUnplug(t *testing.T) {
	dir := t.TempDir()
	m := newTestManager(t, dir, "c1")
	create(t, m, bridge("br0", map[string]string{"ipv6.address": "fd42::1/64"}))
	for _, n := range []NIC{{Device: "eth0", Kind: "bridged", Parent: "br0"}, {Device: "eth1", Kind: "p2p", TxQueue: 100}} {
		n.Container, n.HWAddr = "c1", "10:66:6a:00:00:01"
		p, err := m.Plug(t.Context(), n)
		must(t, err)
		link, err := linkByName(p.HostName)
		must(t, err)
		if got := traces(t, p.HostName); got != "" {
			t.Errorf("%s has %s", n.Kind, got)
		}
		for _, all := range []string{"rules 10.78.0.0/24 fd43::/64 limit", "", "rules 10.78.0.0/24 fd43::/64 limit"} {
			n.Settings = Settings{}
			if all != "" {
				n.Settings = settings()
			}
			done, err := m.Adjust(t.Context(), n)
			if got := traces(t, p.HostName); !done || err != nil || got != all {
				t.Errorf("%s has %q and not %q: %v, %v", n.Kind, got, all, done, err)
			}
		}
		if again, err := linkByName(p.HostName); err != nil || again.Attrs().Index != link.Attrs().Index {
			t.Errorf("%s was made anew: %v", n.Kind, err)
		}
		other := n
		if other.MTU = 1400; n.Kind == "p2p" {
			other.HWAddr = ""
		}
		if done, err := m.Adjust(t.Context(), other); done || err != nil {
			t.Errorf("%s changed in place what it cannot: %v", n.Kind, err)
		}
		// The daemon was killed, and the container has ended.
		must(t, newTestManager(t, dir, "c1").Unplug(t.Context(), "c1", ""))
		if got := traces(t, p.HostName); got != "" {
			t.Errorf("%s is gone, and these are left: %s", n.Kind, got)
		}
	}
}

func TestNICDoesNotReplaceHostRoutes(t *testing.T) {
	m := newTestManager(t, t.TempDir(), "c1")
	lan := &netlink.Bridge{LinkAttrs: netlink.LinkAttrs{Name: "lan0"}}
	must(t, netlink.LinkAdd(lan))
	t.Cleanup(func() { must(t, netlink.LinkDel(lan)) })
	must(t, netlink.LinkSetUp(lan))
	for _, subnet := range []string{"10.79.0.0/24", "fd44::/64"} {
		to, err := netlink.ParseIPNet(subnet)
		must(t, err)
		own := &netlink.Route{LinkIndex: lan.Index, Dst: to}
		must(t, netlink.RouteAdd(own))
		n := NIC{Container: "c1", Device: "eth0", Kind: "p2p", Settings: Settings{Routes: []string{subnet}}}
		if _, err := m.Plug(t.Context(), n); err == nil {
			t.Errorf("the container is given the route to %s", subnet)
		}
		routes, err := netlink.RouteListFiltered(netlink.FAMILY_ALL, &netlink.Route{Dst: to}, netlink.RT_FILTER_DST)
		must(t, err)
		if len(routes) != 1 || routes[0].LinkIndex != lan.Index {
			t.Errorf("the routes to %s are %v", subnet, routes)
		}
		must(t, netlink.RouteDel(own))
		if _, err := m.Plug(t.Context(), n); err != nil {
			t.Errorf("no other route leads to %s: %v", subnet, err)
		}
		must(t, m.Unplug(t.Context(), "c1", ""))
	}
}
