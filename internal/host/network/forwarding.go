package network

import (
	"fmt"
	"os"
	"strings"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"incusd/internal/base/durable"
)

// enableForwarding enables IP forwarding for the routed address families of the bridge.
func enableForwarding(n Network) error {
	isRouted := func(family string) bool {
		return address(n, family+".address") != "" && n.Config[family+".routing"] != "false"
	}
	if isRouted("ipv4") {
		if err := durable.IgnoreMissing(sysctl("net/ipv4/ip_forward", "1")); err != nil {
			return fmt.Errorf("enable forwarding for ipv4: %w", err)
		}
	}
	// A host that forwards already has the treatment of advertisements that its administrator has chosen.
	if !isRouted("ipv6") || ipv6Setting("all", "forwarding") != "0" {
		return nil
	}
	listeners, err := keepAdvertisements()
	if err != nil {
		return err
	}
	if err := sysctl("net/ipv6/conf/all/forwarding", "1"); err != nil {
		return fmt.Errorf("enable forwarding for ipv6: %w", err)
	}
	return remainHost(listeners)
}

// remainHost resets the forwarding setting of interfaces, so that they still accept advertisements after ifup has set accept_ra=1
// again. Only the setting of "all" decides whether packets are forwarded. A proxy for neighbors needs that of its interface.
func remainHost(links []string) error {
	for _, name := range links {
		if name == "all" || name == "default" || ipv6Setting(name, "proxy_ndp") == "1" || ipv6Setting("all", "proxy_ndp") == "1" {
			continue
		}
		if err := durable.IgnoreMissing(sysctl("net/ipv6/conf/"+name+"/forwarding", "0")); err != nil {
			return fmt.Errorf("keep the router advertisements of %s: %w", name, err)
		}
	}
	return nil
}

// keepAdvertisements lets the interfaces that accept router advertisements continue to do so with forwarding. Otherwise the
// kernel would delete the host's default route at once, and let its addresses expire. The directory also has "default", for an
// uplink that appears later. It returns the names whose setting it has changed.
func keepAdvertisements() (changed []string, err error) {
	links, err := os.ReadDir("/proc/sys/net/ipv6/conf")
	if err != nil {
		return nil, fmt.Errorf("list the interfaces with IPv6: %w", err)
	}
	internal, err := internalBridges()
	if err != nil {
		return nil, err
	}
	for _, link := range links {
		name := link.Name()
		if ipv6Setting(name, "accept_ra") != "1" || ipv6Setting(name, "forwarding") != "0" || internal[name] {
			continue
		}
		if err := durable.IgnoreMissing(sysctl("net/ipv6/conf/"+name+"/accept_ra", "2")); err != nil {
			return nil, fmt.Errorf("keep the router advertisements of %s: %w", name, err)
		}
		changed = append(changed, name)
	}
	return changed, nil
}

// internalBridges returns the names of the bridges that lead only to containers, such as lxcbr0: all their ports are veths. On
// a host that is itself a container the uplink is a veth too, so a bridge with an advertised default route is not internal.
func internalBridges() (map[string]bool, error) {
	links, err := retryDump(netlink.LinkList)
	if err != nil {
		return nil, fmt.Errorf("list the interfaces: %w", err)
	}
	advertised, err := retryDump(func() ([]netlink.Route, error) {
		return netlink.RouteListFiltered(netlink.FAMILY_V6, &netlink.Route{Protocol: unix.RTPROT_RA}, netlink.RT_FILTER_PROTOCOL)
	})
	if err != nil {
		return nil, fmt.Errorf("list the advertised routes: %w", err)
	}
	hasUplink := map[int]bool{}
	for _, route := range advertised {
		hasUplink[route.LinkIndex] = true
	}
	for _, port := range links {
		if port.Type() != "veth" {
			hasUplink[port.Attrs().MasterIndex] = true
		}
	}
	internal := map[string]bool{}
	for _, link := range links {
		internal[link.Attrs().Name] = link.Type() == "bridge" && !hasUplink[link.Attrs().Index]
	}
	return internal, nil
}

// refuseAdvertisements keeps a container from becoming the host's router. Each interface of the daemon that containers can
// reach needs this, or disableIPv6, before it is up.
func refuseAdvertisements(link string) error {
	return durable.IgnoreMissing(sysctl("net/ipv6/conf/"+link+"/accept_ra", "0"))
}

// ipv6Setting returns a sysctl of an interface; "" if the interface or IPv6 is missing.
func ipv6Setting(link, key string) string {
	value, _ := os.ReadFile("/proc/sys/net/ipv6/conf/" + link + "/" + key)
	return strings.TrimSpace(string(value))
}
