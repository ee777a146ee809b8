package hosts

import (
	"fmt"
	"net"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/vishvananda/netlink"

	"incusd/internal/testenv/poll"
	"incusd/test/internal/servers"
)

const (
	// internetGateway is the default route of all public addresses. It forwards nothing, so a packet for another site's
	// private address is lost without an answer.
	internetGateway = "203.0.113.1"
	// lanGateway is the router of every LAN. All LANs have the same subnet.
	lanGateway = "192.168.1.1"
)

// The NAT of a router, as flags of nftables' masquerade.
const (
	keepsPorts      = ""
	randomizesPorts = "fully-random"
)

// An internet is a lab whose hub is the public network 203.0.113.0/24. Servers are on it directly, or on a lan.
type internet struct {
	*lab
	lans []*lan
}

func newInternet(t *testing.T) *internet {
	t.Parallel()
	l := newLab(t)
	l.env = []string{sharedCPUs}
	l.must(os.Chmod(l.dir, 0o711)) // dnsmasq drops its privileges
	return l.asInternet()
}

func (l *lab) asInternet() *internet {
	servers.Need(l.t, "busybox", "dnsmasq", "nft", "ip", "wireguard-go")
	backbone := &host{lab: l, name: "internet", ns: l.hub}
	backbone.sh("echo 0 >/proc/sys/net/ipv4/ip_forward; ip address add "+internetGateway+"/24 dev hub", "")
	return &internet{lab: l}
}

// server adds a server with a public address.
func (i *internet) server(name, address string) *host {
	i.t.Helper()
	return i.hostBehind(internetGateway, name, address)
}

func (l *lab) hostBehind(gateway, name, address string) *host {
	l.t.Helper()
	h := l.attach(name, address)
	h.sh("ip route add default via "+gateway, "")
	h.start()
	return h
}

// A lan is a site behind a router with NAT. Its hub is a bridge of that router.
type lan struct {
	*lab
	router *host
}

// routerRules lets in only replies and forwarded ports. The router has no hairpin NAT: its LAN does not reach a forwarded port.
const routerRules = `table ip router {
	chain forwards { type nat hook prerouting priority dstnat; }
	chain outgoing { type nat hook postrouting priority srcnat; oifname eth0 masquerade %s; }
	chain input { type filter hook input priority 0; iifname eth0 drop; }
	chain forward { type filter hook forward priority 0; iifname eth0 ct state new ct status ! dnat drop; }
}`

// lan adds a site with a public address. nat is keepsPorts or randomizesPorts.
func (i *internet) lan(name, public, nat string) *lan {
	i.t.Helper()
	router := i.attach(name, public)
	router.sh(fmt.Sprintf(`ip route add default via %s; echo 1 >/proc/sys/net/ipv4/ip_forward
		ip link add hub up type bridge; ip address add %s/24 dev hub; nft '%s'`,
		internetGateway, lanGateway, fmt.Sprintf(routerRules, nat)), "")
	inside := *i.lab
	inside.hub = router.ns
	n := &lan{lab: &inside, router: router}
	i.lans = append(i.lans, n)
	return n
}

// server adds a server with an address in 192.168.1.0/24.
func (n *lan) server(name, address string) *host {
	n.t.Helper()
	return n.hostBehind(lanGateway, name, address)
}

// forward forwards a public UDP port to port 8443 of a server, and returns the public endpoint.
func (n *lan) forward(port int, to *host) string {
	n.t.Helper()
	n.router.sh(fmt.Sprintf("nft add rule ip router forwards iifname eth0 udp dport %d dnat to %s:8443", port, to.address), "")
	return net.JoinHostPort(n.router.address, fmt.Sprint(port))
}

// renumber gives the site another public address.
func (n *lan) renumber(public string) {
	n.t.Helper()
	n.router.address = public
	n.router.sh("ip -4 address flush dev eth0; ip address add "+public+"/24 dev eth0; ip route add default via "+internetGateway, "")
	n.forgetConnections()
}

// forgetConnections drops the mappings of the NAT, as a restart of the router does.
func (n *lan) forgetConnections() {
	n.t.Helper()
	n.must(n.router.links.ConntrackTableFlush(netlink.ConntrackTable))
}

// distant puts a server or a router behind a link with that round trip, and that loss in each direction.
func (h *host) distant(roundTrip time.Duration, lossPercent int64) *wire {
	h.t.Helper()
	w := h.rewire(1500)
	w.delay.Store(int64(roundTrip / 2))
	w.lossPercent.Store(lossPercent)
	return w
}

// meshLink returns the host's interface of the mesh; nil if it has none.
func (h *host) meshLink() netlink.Link {
	links, _ := h.links.LinkList() // the list is usable although a concurrent change has interrupted the dump
	for _, link := range links {
		if strings.HasPrefix(link.Attrs().Name, "iwg") {
			return link
		}
	}
	return nil
}

// endWireGuard deletes the interface of the mesh, which outlives the daemon. wireguard-go then removes its socket and exits.
func (h *host) endWireGuard() {
	link := h.meshLink()
	if link == nil {
		return
	}
	h.must(h.links.LinkDel(link))
	socket := "/run/wireguard/" + link.Attrs().Name + ".sock"
	h.eventually(socket+" is gone", poll.True(func() bool {
		_, err := os.Stat(socket)
		return err != nil
	}))
}
