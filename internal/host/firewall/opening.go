package firewall

import (
	"fmt"
	"net/netip"

	"incusd/internal/shared/textfmt"
)

// A Tunnel is this host's end of an overlay's VXLAN tunnel.
type Tunnel struct {
	Local netip.Addr
	Peers []netip.Addr
	Port  int
}

// An opening describes traffic that only an additional rule admits, in the syntax of each firewall. The zero value stands
// for the traffic that a bridge's containers originate.
type opening struct {
	// nft, iptables and ufw are matches, or the arguments of "ufw allow". port is for firewalld.
	nft, iptables, ufw, port string
}

// flows returns the VXLAN packets to and from each peer. Their source ports vary, so connection tracking does not
// relate the two directions.
func (t Tunnel) flows(host links) []flow {
	family := ipv4
	if t.Local.Is6() {
		family = ipv6
	}
	open := opening{
		nft: fmt.Sprintf("udp dport %d", t.Port), iptables: fmt.Sprintf("-p udp --dport %d", t.Port),
		ufw: fmt.Sprintf("%d/udp", t.Port), port: fmt.Sprintf("%d/udp", t.Port),
	}
	var all []flow
	for _, peer := range t.Peers {
		local := func(port int) endpoint { return endpoint{nil, single(t.Local), "local", port} }
		route := host.route(peer)
		remote := func(port int) endpoint { return endpoint{route, single(peer), "unicast", port} }
		all = append(all, flow{
			service: fmt.Sprintf("the tunnel's UDP port %d", t.Port), opening: open,
			request: packet{family, input, "udp", "new", remote(ephemeralPort), local(t.Port)},
			reply:   packet{family, output, "udp", "new", local(ephemeralPort), remote(t.Port)},
		})
	}
	return all
}

// A Publication is a port of a container that a forward publishes.
type Publication struct {
	Protocol string
	Target   netip.AddrPort
	// Link is the interface that leads to the target, if that is not the bridge.
	Link string
}

// flow returns a connection from an unknown client to the port.
func (p Publication) flow(bridge string, host links) flow {
	family := ipv4
	if p.Target.Addr().Is6() {
		family = ipv6
	}
	if p.Link != "" {
		bridge = p.Link
	}
	uplinks, _ := host.uplinks(family)
	// Clients may be anywhere, so a rule that accepts some sources counts as accepting.
	client := endpoint{uplinks, netip.PrefixFrom(p.Target.Addr(), 0).Masked(), "unicast", ephemeralPort}
	target := endpoint{[]string{bridge}, single(p.Target.Addr()), "unicast", int(p.Target.Port())}
	return flow{
		service: "published ports",
		opening: opening{nft: "ct status dnat", iptables: "-m conntrack --ctstate DNAT", ufw: "out on " + textfmt.ShellWords(bridge)},
		link:    bridge,
		request: packet{family, forward, p.Protocol, "new dnat", client, target},
		reply:   packet{family, forward, p.Protocol, "established dnat", target, client},
	}
}

// commands returns the shell commands that add the opening where a packet is dropped. link is the interface that forwarded
// packets are limited to.
func (o opening) commands(d dropSite, firewall tool, link string) []string {
	forwarded := d.base.hook == forward
	switch firewall {
	case firewalld:
		if o.port != "" {
			return []string{"firewall-cmd --permanent --add-port=" + o.port, "firewall-cmd --reload"}
		}
		return firewalldTrust(link)
	case ufw:
		if d.base.hook == output {
			return []string{d.ufwAllow() + " out " + o.ufw}
		}
		return []string{d.ufwAllow() + " " + o.ufw}
	case nftables:
		if forwarded {
			return []string{d.nftAccept(fmt.Sprintf("oifname %q %s", link, o.nft)), d.nftAccept(fmt.Sprintf("iifname %q %s", link, o.nft))}
		}
		return []string{d.nftAccept(o.nft)}
	}
	if forwarded {
		return []string{
			d.iptablesAccept(firewall, "-o "+textfmt.ShellWords(link)+" "+o.iptables),
			d.iptablesAccept(firewall, "-i "+textfmt.ShellWords(link)+" "+o.iptables),
		}
	}
	return []string{d.iptablesAccept(firewall, o.iptables)}
}
