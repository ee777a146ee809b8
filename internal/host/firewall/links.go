package firewall

import (
	"errors"
	"net"
	"net/netip"

	"github.com/vishvananda/netlink"

	"incusd/internal/host/linkcache"
)

// links describes the network interfaces of the host.
type links struct {
	// bridges has all bridges; true for those with a container attached.
	bridges map[string]bool
	// defaults has the interface of the default route, by address family.
	defaults map[string]string
	// others are the interfaces that are up, except for loopback, bridges and their ports.
	others []string
	// names has all interfaces, by index.
	names map[int]string
}

func readLinks(cache *linkcache.Cache) (links, error) {
	all, err := cache.List()
	if err != nil && !errors.Is(err, netlink.ErrDumpInterrupted) { // containers come and go
		return links{}, err
	}
	names, attached := map[int]string{}, map[int]bool{}
	for _, link := range all {
		names[link.Attrs().Index] = link.Attrs().Name
		if link.Type() == "veth" {
			attached[link.Attrs().MasterIndex] = true
		}
	}
	l := links{names: names, bridges: map[string]bool{}, defaults: map[string]string{}}
	for _, link := range all {
		switch a := link.Attrs(); {
		case link.Type() == "bridge":
			l.bridges[a.Name] = attached[a.Index]
		case a.MasterIndex == 0 && a.Flags&(net.FlagUp|net.FlagLoopback) == net.FlagUp:
			l.others = append(l.others, a.Name)
		}
	}
	// A route lookup for a documentation address follows policy routing, and is cheap with a full BGP table.
	for family, address := range map[string]string{ipv4: "203.0.113.1", ipv6: "2001:db8:ffff::1"} {
		if routes, err := netlink.RouteGet(net.ParseIP(address)); err == nil && len(routes) > 0 {
			l.defaults[family] = names[routes[0].LinkIndex]
		}
	}
	return l, nil
}

// uplinks returns the interfaces through which outbound traffic may leave.
func (l links) uplinks(family string) (names []string, hasDefault bool) {
	if name, ok := l.defaults[family]; ok {
		return []string{name}, true
	}
	return l.others, false
}

// route returns the interfaces through which an address may be reached.
func (l links) route(to netip.Addr) []string {
	if routes, err := netlink.RouteGet(to.AsSlice()); err == nil && len(routes) > 0 && l.names[routes[0].LinkIndex] != "" {
		return []string{l.names[routes[0].LinkIndex]}
	}
	return l.others
}
