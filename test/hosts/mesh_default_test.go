package hosts

import (
	"fmt"
	"strings"
	"testing"
)

// closeUDP makes a host drop the packets of the mesh in both directions, as a firewall that opens only the TCP port does.
func (l *meshLab) closeUDP(h *host) {
	l.faults.drop(h, "input", "udp dport 8443")
	l.faults.drop(h, "output", "udp dport 8443")
}

func (l *meshLab) joinByPassword(h *host, pattern string) {
	l.t.Helper()
	first := l.members[0]
	h.sh(fmt.Sprintf(`incus admin init --preseed <<END
cluster: {enabled: true, server_name: %s, server_address: %s, cluster_address: %s, cluster_password: maple-orbit-violin,
  cluster_certificate_path: %s/cluster.crt}
END`, h.name, h.address, first.address, first.state), pattern)
	l.add(h)
}

//test:long
func TestOverlayIsEncryptedByDefaultAndJoinsNeedOnlyTCP(t *testing.T) {
	i := newInternet(t)
	one, two, three := i.server("one", "203.0.113.11"), i.server("two", "203.0.113.12"), i.server("three", "203.0.113.13")
	four := i.server("four", "203.0.113.14")
	l := i.bootstrap(one, "incus config set core.trust_password=maple-orbit-violin")
	underlay := l.capture()

	l.step("a join by password is usable at once")
	l.joinByPassword(two, "")
	l.launch("b", two)
	l.launch("a", one)
	traffic := l.newStream(l.container("b", two), l.container("a", one))
	traffic.awaitFlow("by the default")

	l.step("joins with only the TCP port")
	const told = `(?s)UDP\s+port\s+8443.*no\s+container`
	l.closeUDP(three)
	l.closeUDP(four)
	three.sh(joinScript(l.invite(three, ""), three.address, ""), told)
	l.add(three)
	l.joinByPassword(four, told)
	one.sh("! incus launch tiny c --target three", `UDP port 8443`)
	one.sh("incus create tiny c; incus list c -f csv -c L", "(one|two)$")
	one.await("incus cluster doctor || true", `(?s)open\s+UDP\s+port\s+8443`)

	l.step("a firewall passes the replies of the mesh, but not the overlay")
	five := i.server("five", "203.0.113.15")
	five.sh(`nft 'table inet admin { chain input { type filter hook input priority 0; policy drop;
		iifname lo accept; ct state established,related accept; meta l4proto ipv6-icmp accept; tcp dport 8443 accept; }; }'`, "")
	l.joinByPassword(five, `(?s)4789.*no\s+container`)
	one.sh("! incus launch tiny e --target five", `UDP port 8443`)

	l.step("the ports are opened")
	five.sh("nft delete table inet admin", "")
	l.faults.reconnect(three)
	l.faults.reconnect(four)
	l.awaitMesh()
	one.await("incus create tiny e --target five && echo created", "created$")
	one.await("incus launch tiny d --target three && echo launched", "launched$")
	one.await("incus exec d -- ping -c1 -w1 -s 4000 "+one.addressOf("a"), " 0% packet loss")
	l.requireEncrypted(underlay, "by default")
}

//test:long
func TestCopyOfAHostSendsNothingIntoTheMesh(t *testing.T) {
	i := newInternet(t)
	one, two := i.server("one", "203.0.113.11"), i.server("two", "203.0.113.12")
	l := i.bootstrap(one, "")
	l.join(two, "")
	l.awaitMesh()
	copied := i.attach("copy", "203.0.113.13")
	two.stop()
	copied.sh(fmt.Sprintf("cd %s; cp -a database server.* cluster.* %s", two.state, copied.state), "")
	two.start()
	l.awaitRecovery("the restart")

	copied.sh(`nft 'table inet watch { counter sent {}; chain out { type filter hook output priority 0; udp dport 8443 counter name sent; }; }'`, "")
	copied.spawnAndAwaitSocket()
	t.Cleanup(func() { l.cutPower(copied) })
	copied.await("incus config set user.copy=true || true", "is a copy of member")
	copied.sh("ip -o link; ip -6 route", "(?s)iwg.*unreachable")
	copied.sh("nft list counter inet watch sent", "packets 0 ")
}

//test:long
func TestMeshCarriesAnOverlayBetweenMembersOfDifferentMTUs(t *testing.T) {
	l := overlayLab(t)
	one, two, three := l.host("server1", "192.0.2.101"), l.host("server2", "192.0.2.102"), l.host("server3", "192.0.2.103")
	two.sh("ip link set eth0 mtu 1450", "")
	one.sh("incus config set core.https_address=192.0.2.101; incus cluster enable server1", "")
	two.sh(joinScript(one.token("server2"), two.address, ""), "")
	one.sh(createOverlay, "")
	one.awaitTunnels(2, 1300)
	if said := three.sh(joinScript(one.token("server3"), three.address, ""), ""); strings.Contains(said, "no links") {
		t.Error(said)
	}
	one.awaitTunnels(3, 1300)
}
