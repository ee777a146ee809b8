package firewall

import "net/netip"

// Address families and hooks, as nftables names them.
const (
	ipv4, ipv6             = "ipv4", "ipv6"
	input, forward, output = "input", "forward", "output"
)

// A flow is an exchange that containers depend on.
type flow struct {
	service        string
	request, reply packet
	nat            bool // the request needs source NAT
	// opening admits a flow that containers do not originate; link is the interface to which it is forwarded.
	opening opening
	link    string
}

// A packet stands for all packets of one direction of a flow.
type packet struct {
	family, hook, protocol string
	state                  string // the states and statuses of connection tracking, separated by spaces
	from, to               endpoint
}

// An endpoint is the source or the destination of a packet.
type endpoint struct {
	// interfaces are those that the packet may pass; none for the host itself.
	interfaces []string
	// addresses contains the address. The zero value means some public address.
	addresses   netip.Prefix
	addressType string // as the routing table classifies it
	port        int
}

const dnsPort, dhcpServerPort, dhcpClientPort, httpsPort, ephemeralPort = 53, 67, 68, 443, 47123

// flows returns the flows that should work on the bridge. IPv6 counts only if containers can depend on it: the host has
// an IPv6 uplink, or the bridge has no IPv4.
func (b Bridge) flows(host links) []flow {
	var all []flow
	for _, s := range b.Subnets {
		family, label := ipv4, ""
		if s.Gateway.Addr().Is6() {
			family, label = ipv6, "IPv6 "
		}
		uplinks, hasDefault := host.uplinks(family)
		if family == ipv6 && !hasDefault && len(b.Subnets) > 1 {
			continue
		}
		container := endpoint{[]string{b.Name}, s.Gateway.Masked(), "unicast", ephemeralPort}
		if b.Filtered {
			neighbor := container
			neighbor.port = httpsPort
			all = append(all, flow{
				service: label + "traffic between neighbors",
				request: packet{family, forward, "tcp", "new", container, neighbor},
				reply:   packet{family, forward, "tcp", "established", neighbor, container},
			})
		}
		gateway := endpoint{nil, single(s.Gateway.Addr()), "local", dnsPort}
		if s.DHCP && family == ipv4 {
			all = append(all, dhcp(container, gateway))
		}
		all = append(all, flow{
			service: label + "DNS",
			request: packet{family, input, "udp", "new", container, gateway},
			reply:   packet{family, output, "udp", "established", gateway, container},
		})
		if s.Routed {
			remote := endpoint{interfaces: uplinks, addressType: "unicast", port: httpsPort}
			all = append(all, flow{
				service: "outbound " + label + "traffic", nat: s.NAT,
				request: packet{family, forward, "tcp", "new", container, remote},
				reply:   packet{family, forward, "tcp", "established", remote, container},
			})
		}
	}
	for _, p := range b.Published {
		all = append(all, p.flow(b.Name, host))
	}
	return append(all, b.Tunnel.flows(host)...)
}

// dhcp returns the first exchange of DHCP. The request is a broadcast from a client without an address, so connection
// tracking does not relate the reply to it.
func dhcp(client, server endpoint) flow {
	client.port, server.port = dhcpClientPort, dhcpServerPort
	unconfigured := client
	unconfigured.addresses = single(netip.IPv4Unspecified())
	broadcast := endpoint{nil, netip.MustParsePrefix("255.255.255.255/32"), "broadcast", dhcpServerPort}
	return flow{
		service: "DHCP",
		request: packet{ipv4, input, "udp", "new", unconfigured, broadcast},
		reply:   packet{ipv4, output, "udp", "new", server, client},
	}
}

func single(a netip.Addr) netip.Prefix { return netip.PrefixFrom(a, a.BitLen()) }
