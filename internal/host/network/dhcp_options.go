package network

import (
	"cmp"
	"net"
	"net/netip"
	"slices"
	"strings"

	"incusd/api"
)

// option returns the dnsmasq argument that sends a DHCP option even to clients that do not request it. Without values,
// it suppresses the option.
func option(name string, values ...string) string {
	if len(values) == 0 {
		return "--dhcp-option=" + name
	}
	return "--dhcp-option-force=" + name + "," + strings.Join(values, ",")
}

// routeOptions returns the DHCPv4 options for the gateway and static routes. own is the address of the bridge.
func routeOptions(n Network, own net.IP) []string {
	var args []string
	gateway := n.Config["ipv4.dhcp.gateway"]
	if gateway == "none" {
		args = append(args, option("option:router"))
	} else if gateway != "" {
		args = append(args, option("option:router", gateway))
	}
	valid, _ := dhcpRoutes.Parse(n.Config["ipv4.dhcp.routes"]) // an invalid value of an earlier version must not stop DHCP
	routes := api.ParseList(valid)
	if len(routes) == 0 {
		return args
	}
	// A client that receives classless routes ignores the router option (RFC 3442).
	if gateway != "none" && !slices.Contains(routes, "0.0.0.0/0") {
		routes = append(routes, "0.0.0.0/0", cmp.Or(gateway, own.String()))
	}
	return append(args, option("option:classless-static-route", routes...))
}

// resolverOptions returns the options for name servers and search domains of one IP version. dnsmasq also puts those
// of IPv6 into its router advertisements.
func resolverOptions(n Network, version int) []string {
	prefix := "option:"
	if version == 6 {
		prefix = "option6:"
	}
	var args, servers []string
	for _, server := range api.ParseList(n.Config["dns.nameservers"]) {
		if !isFamily(net.ParseIP(server), version) {
			continue
		}
		if version == 6 {
			server = "[" + server + "]"
		}
		servers = append(servers, server)
	}
	if n.Config["dns.nameservers"] != "" {
		args = append(args, option(prefix+"dns-server", servers...))
	} else if own, err := netip.ParsePrefix(n.Config["ipv6.address"]); err == nil && version == 6 {
		// By default dnsmasq advertises the link-local address, at which it does not answer on every bridge.
		args = append(args, option(prefix+"dns-server", "["+own.Addr().String()+"]"))
	}
	if search, _ := domains.Parse(n.Config["dns.search"]); search != "" { // earlier versions accepted any text
		args = append(args, option(prefix+"domain-search", search))
	}
	return args
}
