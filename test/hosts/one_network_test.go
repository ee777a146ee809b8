package hosts

import (
	"fmt"
	"os"
	"strings"
	"testing"

	"incusd/test/internal/servers"
)

// joinLab makes h a member of first's cluster.
func (h *host) joinLab(first *host) {
	h.t.Helper()
	h.feed(fmt.Sprintf("cluster: {enabled: true, server_address: %s, cluster_token: %q}", h.address, first.token(h.name)), "admin", "init", "--preseed")
}

// oneNetwork is a cluster whose members each run a web server on the overlay br0, and a client outside.
type oneNetwork struct {
	members []*host
	servers []webServer // web1 on the first member, and so on
	client  *host
}

// bigFile is the size of the file that web2 serves, in bytes.
const bigFile = 32 << 20

func newOneNetwork(t *testing.T) *oneNetwork {
	n := newOverlayCluster(t)
	for _, h := range n.members {
		n.launch(h)
	}
	return n
}

// newOverlayCluster is newOneNetwork without the web servers.
func newOverlayCluster(t *testing.T) *oneNetwork { return newLab(t).overlayCluster() }

func (l *lab) overlayCluster() *oneNetwork {
	t := l.t
	servers.Need(t, "dnsmasq", "lxc-start", "nft", "nsenter")
	l.must(os.Chmod(l.dir, 0o711))
	n := &oneNetwork{members: l.three(), client: l.outside()}
	one := n.members[0]
	one.sh("incus config set core.https_address=192.0.2.101; incus cluster enable server1", "")
	one.incus("storage", "create", "local", "dir")
	one.sh(clearText, "")
	one.incus("network", "create", "br0", "bridge.mode=overlay", "ipv4.address=10.9.0.1/24", "ipv4.nat=true", "ipv6.address=fd42::1/64")
	one.incus("image", "import", servers.TinyImage(t), "--alias", "tiny")
	for _, h := range n.members[1:] {
		h.joinLab(one)
	}
	one.awaitVoters()
	return n
}

// launch starts the next web server on a member.
func (n *oneNetwork) launch(h *host) {
	number := len(n.servers) + 1
	name := fmt.Sprint("web", number)
	h.sh(fmt.Sprintf("ip address add 2001:db8::10%d/64 dev eth0 nodad", number), "")
	members := n.members // later ones have left the lab before this cleanup
	h.t.Cleanup(func() {
		startAll(members...)
		_, _ = h.try("incus delete --force " + name) // gone, unless the test has failed
	})
	h.incus("launch", "tiny", name, "-n", "br0", "-s", "local", "--target", h.name)
	n.servers = append(n.servers, h.serveWeb(name))
}

// check waits until all paths work. It needs no daemon.
func (n *oneNetwork) check() {
	n.client.t.Helper()
	for i, h := range n.members {
		from, next := n.servers[i], (i+1)%len(n.servers)
		name, to := fmt.Sprint("web", next+1), n.servers[next].address
		h.await(from.enter+"busybox nslookup -type=a "+name+".incus 10.9.0.1", `Address: `+to+`\b`)
		h.await(from.enter+fetch(to), seen(name, from.address))
		h.await(from.enter+fetch("192.0.2.1"), seen("outside", h.address))
		h.await(from.enter+fetch("192.0.2.50"), "^web2 ")
	}
	last := len(n.members) - 1
	n.members[last].await(n.servers[last].enter+"timeout 30 busybox wget -qO- http://"+n.servers[1].address+"/big | wc -c", fmt.Sprintf("^%d$", bigFile))
	n.client.await(fetch("192.0.2.101:8080"), seen("web1", "127.0.0.1"))
	n.client.await(fetch("192.0.2.103:8080"), seen("web3", "192.0.2.1"))
	n.client.await(fetch("192.0.2.50"), seen("web2", "192.0.2.1"))
	n.client.await(fetch("192.0.2.50:81"), seen("web3", "10.9.0.[0-9]+"))
	n.client.site().reaches("udp", "192.0.2.50:5353", "dns 192.0.2.1")
	n.client.await(fetch("[2001:db8::50]"), seen("web2", "2001:db8::1"))
}

// ipv6Of waits for the global IPv6 address of a web server.
func (n *oneNetwork) ipv6Of(i int) string {
	show := n.servers[i].enter + "ip -6 -o address show dev eth0 scope global -tentative | awk '{print $4}' | cut -d/ -f1"
	n.members[i].await(show, "^fd42:")
	return n.members[i].sh(show, "")
}

//test:long
func TestOneNetworkAcrossMembers(t *testing.T) {
	n := newOneNetwork(t)
	one, two, three := n.members[0], n.members[1], n.members[2]
	one.incus("exec", "web2", "--", "dd", "if=/dev/zero", "of=/root/big", "bs=1M", fmt.Sprint("count=", bigFile>>20))
	one.incus("config", "device", "add", "web1", "web", "proxy", "listen=tcp:192.0.2.101:8080", "connect=tcp:127.0.0.1:80")
	one.incus("config", "device", "add", "web3", "web", "proxy", "listen=tcp:192.0.2.103:8080", "connect=tcp:0.0.0.0:80", "nat=true")
	one.sh("incus network forward create br0 192.0.2.50; incus network forward port add br0 192.0.2.50 tcp 80 "+n.servers[1].address, "created$")
	one.incus("network", "forward", "port", "add", "br0", "192.0.2.50", "udp", "5353", n.servers[1].address, "53")
	two.siteOf("web2").serve("dns", "udp", ":53")
	three.sh("incus network forward port add br0 192.0.2.50 tcp 81 "+n.servers[2].address+" 80", "web3 does not see its clients' addresses")
	one.incus("network", "forward", "create", "br0", "2001:db8::50", "target_address="+n.ipv6Of(1))
	one.sh("incus network forward list br0 -f csv -c lLa", "^192.0.2.50,,server2\n2001:db8::50,,server2$")
	n.check()

	t.Log("without daemons")
	for _, h := range n.members {
		h.kill()
	}
	n.check()
	two.sh(n.servers[1].enter+"busybox udhcpc -nq -i eth0 -s /bin/true 2>&1", "lease of "+n.servers[1].address+" obtained")

	t.Log("without quorum")
	two.spawn()
	two.await("incus admin waitready -t 1", "No quorum")
	n.check()
	startAll(n.members...)

	t.Log("after a firewall flush")
	for _, h := range n.members {
		h.sh("nft flush ruleset", "")
	}
	n.check()

	t.Log("after a join")
	four := one.host("server4", "192.0.2.104")
	four.joinLab(one)
	n.members = append(n.members, four)
	n.launch(four)
	n.check()

	n.checkListenAddresses()
	n.checkDoctor()

	t.Log("deletion")
	one.incus("delete", "--force", "web1", "web2", "web3", "web4")
	two.incus("network", "delete", "br0")
	for _, h := range n.members {
		h.await("nft list ruleset; ip -br link | cut -d' ' -f1 | cut -d@ -f1; ip -o address | grep -e '192.0.2.50' -e '2001:db8::50'", "^lo\neth0$")
		if left := h.processes(); len(left) > 0 {
			t.Errorf("%s has the processes %v", h.name, left)
		}
	}
}

// checkListenAddresses moves floating addresses between members, and uses addresses that cannot float.
func (n *oneNetwork) checkListenAddresses() {
	one, two := n.members[0], n.members[1]
	const forward = "incus network forward "
	n.client.sh("! "+fetch("192.0.2.50:8443"), "refused")
	one.sh("! "+forward+"create br0 192.0.2.1", "in use by the host with the MAC address")

	one.sh(forward+"create br0 192.0.2.102; "+forward+"port add br0 192.0.2.102 udp 53 "+n.servers[1].address, "")
	requireFlow := n.client.site().flow("192.0.2.102:53")
	requireFlow("dns ")
	one.incus("move", "web2", "--target", "server1", "--stateless", "--refresh")
	one.serveWeb("web2")
	one.siteOf("web2").serve("moved", "udp", ":53")
	requireFlow("moved ")
	one.sh(forward+"delete br0 192.0.2.102", "")

	// A proxy device on all addresses gets neither the forwarded ports of a floating address nor the others.
	one.incus("config", "device", "add", "web1", "all", "proxy", "listen=tcp:0.0.0.0:80,82", "connect=tcp:0.0.0.0:80", "nat=true")
	n.client.await(fetch("192.0.2.101:82"), "^web1 ")
	n.client.sh("! "+fetch("192.0.2.50:82"), "refused")
	n.client.await(fetch("192.0.2.50"), seen("web2", "192.0.2.1"))
	n.client.await(fetch("[2001:db8::50]"), seen("web2", "2001:db8::1"))
	one.incus("config", "device", "remove", "web1", "all")
	two.await("ip -o address | grep -c -e 192.0.2.50 -e 2001:db8::50", "^0$")

	// The client has the old holder's MAC address cached. Without an announcement it would be masqueraded there.
	one.sh("incus stop --force web2; "+forward+"set br0 2001:db8::50 target_address="+n.ipv6Of(2), "")
	n.client.await(fetch("192.0.2.50:81"), seen("web3", "192.0.2.1"))
	n.client.sh(fetch("[2001:db8::50]"), seen("web3", "2001:db8::1"))

	one.incus("network", "set", "br0", "ipv4.nat=false")
	two.sh("ip address add 192.0.2.60/24 dev eth0", "")
	one.sh(forward+"create br0 192.0.2.60 target_address="+n.servers[0].address+"; "+forward+"get br0 192.0.2.60 -p location", "\nserver2\n")
	n.client.sh(fetch("192.0.2.60"), "^web1 ")
	one.sh(forward+"delete br0 192.0.2.60", "")
	two.sh("ip address del 192.0.2.60/24 dev eth0", "")
}

// checkDoctor breaks the tunnels of the third member in three ways.
func (n *oneNetwork) checkDoctor() {
	one, three := n.members[0], n.members[2]
	const doctor = "incus cluster doctor 2>&1 | grep -A1 -e tunnel_ -e firewall_blocks"
	one.await(doctor, "^$")

	three.sh("nft 'table inet filter { chain input { type filter hook input priority 0; udp dport 4789 drop; }; }'", "")
	one.await(doctor, "between server1 and server3.*UDP port 4789 is blocked")
	one.await(doctor, "inet filter blocks the tunnel's UDP port 4789")
	three.sh(strings.Split(one.sh(doctor, "`"), "`")[1], "")
	one.await(doctor, "^$")

	three.sh("nft flush chain inet filter input; nft add rule inet filter input icmp type echo-request drop", "")
	one.await(doctor, "^.NOTICE.*filters ping")
	three.sh("nft delete table inet filter", "")

	n.client.sh("ip link set to-server3 mtu 1400", "")
	// A veth accepts four bytes more than its MTU, for a VLAN tag.
	one.await(doctor, `(?s)drops packets of more than 135[04] bytes.*bridge.mtu=135[04]`)
	n.client.sh("ip link set to-server3 mtu 1500", "")
}
