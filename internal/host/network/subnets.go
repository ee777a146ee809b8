package network

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"net"
	"os"
	"slices"
	"strings"

	"github.com/vishvananda/netlink"

	"incusd/api"
)

// fillIn replaces the bridge addresses that are "auto" or unset by random ones that the host does not use. It
// enables NAT for them unless the NAT key is set. It modifies config.
func (bridgeDriver) fillIn(config map[string]string) (map[string]string, error) {
	if config == nil {
		config = map[string]string{}
	}
	for family, choose := range map[string]func() string{"ipv4": random4, "ipv6": random6} {
		key := family + ".address"
		if config[key] != "" && config[key] != "auto" {
			continue
		}
		if family == "ipv6" && (!hasIPv6() || TooNarrowForIPv6(config)) {
			config[key] = "none"
			continue
		}
		subnet, err := unused(choose)
		if err != nil {
			return nil, err
		}
		config[key] = subnet
		config[family+".nat"] = cmp.Or(config[family+".nat"], "true")
	}
	return config, nil
}

func hasIPv6() bool {
	off, err := os.ReadFile("/proc/sys/net/ipv6/conf/all/disable_ipv6")
	return err == nil && strings.TrimSpace(string(off)) == "0"
}

func random4() string { return fmt.Sprintf("10.%d.%d.1/24", rand.IntN(256), rand.IntN(256)) }

func random6() string {
	return fmt.Sprintf("fd42:%x:%x:%x::1/64", rand.IntN(1<<16), rand.IntN(1<<16), rand.IntN(1<<16))
}

// unused calls choose until the host has no route or address in the subnet.
func unused(choose func() string) (string, error) {
	routes, err := listRoutes(nil)
	if err != nil {
		return "", explain(err)
	}
	for range 1000 {
		candidate := choose()
		_, subnet, err := net.ParseCIDR(candidate)
		if err != nil {
			return "", err
		}
		if !slices.ContainsFunc(routes, func(r netlink.Route) bool { return overlaps(r.Dst, subnet) }) {
			return candidate, nil
		}
	}
	return "", api.Errorf(api.Conflict, "No free subnet on this host").WithHint("set the subnet explicitly: ipv4.address=10.0.0.1/24")
}

func overlaps(route, subnet *net.IPNet) bool {
	if route == nil {
		return false
	}
	if ones, _ := route.Mask.Size(); ones == 0 {
		return false
	}
	return route.Contains(subnet.IP) || subnet.Contains(route.IP)
}
