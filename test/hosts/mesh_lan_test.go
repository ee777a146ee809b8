package hosts

import (
	"encoding/json"
	"fmt"
	"net"
	"strings"
	"syscall"
	"testing"
	"time"

	"incusd/api"
	"incusd/internal/testenv/poll"
)

// These tests run the mesh between members that reach each other directly.

func TestMeshKeepsAnOverlayEncrypted(t *testing.T) {
	i := newInternet(t)
	one, two, three := i.server("one", "203.0.113.11"), i.server("two", "203.0.113.12"), i.server("three", "203.0.113.13")
	l := i.bootstrap(one, clearText)
	l.join(two, "")
	l.launch("a", one)
	l.launch("b", two)
	a, b := l.container("a", one), l.container("b", two)
	p := &prober{lab: l.lab}
	p.listen(a, probePort)

	l.step("without the mesh, the capture sees the payload, and VXLAN from the LAN arrives")
	plain, traffic := l.capture(), l.newStream(b, a)
	l.eventually("the payload is on the underlay", poll.True(func() bool { return plain.clear.Load() > 0 }))
	fromLAN := forgery{from: two.asSite(), target: one.address, vni: one.vni()}
	p.requireAccepted(fromLAN)

	l.step("enable")
	one.sh(enableMesh, "")
	mesh := l.awaitMesh()
	for _, h := range l.members {
		h.await("bridge fdb | grep -o 'dst ..' | sort -u", "^dst fd$")
	}
	traffic.awaitFlow("by enabling the mesh")
	underlay := l.capture()
	one.await("incus exec a -- cat /sys/class/net/eth0/mtu", "^1350$")
	one.await("incus exec a -- ping -c1 -w1 -s 4000 "+b.addresses[0], " 0% packet loss")

	l.step("forged VXLAN, and a container that sends into the mesh")
	meshOne, meshTwo := mesh["one"].Address, mesh["two"].Address
	p.requireAccepted(forgery{from: two.asSite(), source: meshTwo, target: meshOne, vni: fromLAN.vni})
	// The host three is no member yet. It and the container b take a member's address in the mesh.
	linkLocal := one.sh("ip -6 -o address show dev eth0 scope link | grep -o 'fe80[^/]*'", "^fe80")
	three.sh(fmt.Sprintf("ip address add %s/128 dev eth0 nodad; ip route add %s via %s dev eth0", meshTwo, meshOne, linkLocal), "")
	two.sh(fmt.Sprintf("nsenter -n -t %d sh -ec 'ip address add fd42::b/64 dev eth0 nodad; ip route add %s/48 via fd42::1'", two.initOf("b"), prefixOf(meshOne)), "")
	one.sh(fmt.Sprintf("nsenter -n -t %d sh -ec 'ip address add %s/128 dev eth0 nodad; ip route add %s via fd42::1 onlink dev eth0'", one.initOf("a"), meshTwo, meshOne), "")
	p.requireDropped(fromLAN,
		forgery{from: three.asSite(), source: meshTwo, target: meshOne, vni: fromLAN.vni},
		forgery{from: a, source: meshTwo, target: meshOne, vni: fromLAN.vni},
		forgery{from: b, source: "fd42::b", target: meshOne, vni: fromLAN.vni})
	three.sh(fmt.Sprintf("ip address del %s/128 dev eth0; ip route del %s", meshTwo, meshOne), "")
	p.listen(one.asSite(), probePort)
	p.require("of a member", []probe{{two.asSite(), "tcp", meshOne, probePort, passes}, {two.asSite(), "udp", meshOne, probePort, passes}})
	p.requireBlocked(b, meshOne, probePort, 8443)

	l.step("join")
	l.join(three, "")
	mesh = l.awaitMesh()
	traffic.awaitFlow("during a join")
	l.requireEncrypted(underlay, "during a join")

	l.step("key rotation")
	one.awaitVoters()
	one.incus("cluster", "rotate-key", "--yes")
	l.awaitNewKeys(mesh)
	traffic.awaitFlow("during a key rotation")
	l.requireEncrypted(underlay, "during a key rotation")

	l.step("restart of a daemon")
	index := two.meshLink().Attrs().Index
	two.stop()
	traffic.awaitFlow("by the stop of a daemon")
	two.start()
	traffic.awaitFlow("by the start of a daemon")
	if link := two.meshLink(); link == nil || link.Attrs().Index != index {
		t.Error("the restart has replaced the interface")
	}

	l.step("failure of the interface")
	l.must(two.links.LinkDel(two.meshLink()))
	traffic.awaitFlow("by a deleted interface")
	two.sh("ip -6 route flush dev "+two.meshLink().Attrs().Name, "")
	traffic.awaitFlow("by a deleted route")
	two.sh("echo 1 >/proc/sys/net/ipv6/conf/"+two.meshLink().Attrs().Name+"/disable_ipv6", "")
	traffic.awaitFlow("by a sysctl that disables IPv6")
	if pid := one.wireGuardPID(); pid != 0 {
		l.must(syscall.Kill(pid, syscall.SIGKILL))
		one.eventually("another wireguard-go runs", poll.True(func() bool { return one.wireGuardPID() != pid && one.wireGuardPID() != 0 }))
		traffic.awaitFlow("by a killed wireguard-go")
	}
	l.requireEncrypted(underlay, "during a failure of the interface")

	l.step("forced removal of a member that keeps its interface and its container")
	two.kill()
	one.await("incus config set user.quorum=1 && echo written", "written$")
	traffic.awaitFlow("by a killed daemon")
	one.incus("cluster", "remove", "two", "--force", "--yes")
	removed := time.Now()
	t.Logf("the last datagram arrived %s after the removal", traffic.awaitSilence().Sub(removed).Round(time.Millisecond))
	p.requireDropped(fromLAN, forgery{from: two.asSite(), source: meshTwo, target: meshOne, vni: fromLAN.vni})
	p.requireBlocked(two.asSite(), meshOne, probePort, 8443)
	l.requireEncrypted(underlay, "after a removal")
}

// prefixOf returns the first address of the mesh that has an address.
func prefixOf(address string) net.IP { return net.ParseIP(address).Mask(net.CIDRMask(48, 128)) }

// requireBlocked requires that neither a connection nor a datagram reaches these ports, whether they are dropped or refused.
func (p *prober) requireBlocked(from *site, address string, ports ...int) {
	p.t.Helper()
	for _, port := range ports {
		for _, protocol := range []string{"tcp", "udp"} {
			if q := (probe{from, protocol, address, port, dropped}); p.send(q) == passes {
				p.t.Errorf("%s passes", q)
			}
		}
	}
}

//test:long
func TestMeshIsEnabledOnlyWithoutObstacles(t *testing.T) {
	i := newInternet(t)
	one, two, three := i.server("one", "203.0.113.11"), i.server("two", "203.0.113.12"), i.server("three", "203.0.113.13")
	four := i.server("four", "203.0.113.14")
	l := i.bootstrap(one, clearText)
	for _, h := range []*host{two, three, four} {
		l.join(h, "")
	}
	one.awaitVoters()

	l.step("obstacles")
	var squatter net.PacketConn
	l.must(two.asSite().do(func() (err error) {
		squatter, err = net.ListenPacket("udp", ":8443")
		return err
	}))
	defer squatter.Close()
	l.faults.drop(three, "input", "udp dport 8443")
	l.faults.drop(one, "input", "meta nfproto ipv6 udp dport 4789")
	four.kill()
	said := one.refused("", "config", "set", "cluster.mesh=true")
	t.Log(said)
	for _, obstacle := range []string{
		"two: UDP port 8443 is in use", "no path between one and three", "four cannot be checked", "blocks the tunnel's UDP port 4789",
	} {
		if !strings.Contains(said, obstacle) {
			t.Errorf("the refusal lacks %q", obstacle)
		}
	}
	one.sh("incus config get cluster.mesh", "^false$")
	requireNoMesh(l.members...)
	two.sh("ip -6 route show type unreachable", "^$")

	l.step("enable")
	two.incus("cluster", "set", "two", "cluster.mesh_port=51820")
	l.faults.reconnect(one)
	l.faults.reconnect(three)
	four.sh("echo 1 >/proc/sys/net/ipv6/conf/default/disable_ipv6", "") // no obstacle
	four.start()
	one.await("incus cluster list four -f csv -c s", "ONLINE")
	one.sh(enableMesh, "")
	l.awaitMesh()
	one.awaitTunnels(4, 1350)

	l.step("changed cluster address")
	l.faults.drop(three, "input", "ip daddr 203.0.113.23")
	three.sh("ip address add 203.0.113.23/32 dev eth0; ! incus admin cluster set-address 203.0.113.23:9443", "(?i)reach")
	l.faults.reconnect(three)
	three.sh("incus admin cluster set-address 203.0.113.23", "")
	three.sh("ip -4 address flush dev eth0; ip address add 203.0.113.23/24 dev eth0", "")
	l.eventually("the endpoint follows", func() error {
		if links := l.awaitMesh()["one"].Links; !strings.Contains(fmt.Sprint(links), "203.0.113.23:8443") {
			return fmt.Errorf("the links are %v", links)
		}
		return nil
	})

	l.step("graceful removal")
	one.incus("cluster", "remove", "four")
	l.forget(four)
	l.awaitMesh()
	requireNoMesh(four)

	l.step("disable")
	one.incus("config", "set", "cluster.mesh=false")
	requireNoMesh(l.members...)
	one.awaitTunnels(3, 1450)
}

//test:long
func TestMeshAdmitsOnlyWithALiveToken(t *testing.T) {
	i := newInternet(t)
	one, two, three := i.server("one", "203.0.113.11"), i.server("two", "203.0.113.12"), i.server("three", "203.0.113.13")
	guest := i.lan("router", "203.0.113.2", keepsPorts).server("guest", "192.168.1.11")
	l := i.bootstrap(one, enableMesh+" cluster.offline_threshold=11")
	l.join(two, "")
	l.join(three, "")
	l.launch("a", one)
	meshOne := l.awaitMesh()["one"].Address
	p := &prober{lab: l.lab}
	p.listen(one.asSite(), probePort)
	p.listen(l.container("a", one), probePort)

	l.step("an invited server reaches only the cluster port")
	token := l.invite(guest, "")
	request, err := json.Marshal(map[string]string{"token": token, "server_address": guest.address + ":8443"})
	l.must(err)
	guest.incus("query", "-X", "POST", "/internal/cluster/mesh/invitation", "-d", string(request))
	clusterPort := probe{from: guest.asSite(), protocol: "tcp", address: meshOne, port: 8443}
	l.eventually(clusterPort.String()+" passes", poll.True(func() bool { return p.send(clusterPort) == passes }))
	p.requireBlocked(guest.asSite(), meshOne, probePort)
	p.requireDropped(forgery{from: guest.asSite(), target: meshOne, vni: one.vni()})

	l.step("revoked token")
	one.incus("cluster", "revoke-token", "guest")
	l.eventually(clusterPort.String()+" fails", poll.True(func() bool { return p.send(clusterPort) != passes }))
	t.Log(guest.joinFails(token, guest.address, "(?i)revoked"))
	requireNoMesh(guest)

	l.step("a member is offline during a join")
	one.awaitVoters()
	l.cutPower(three)
	one.await("incus cluster list three -f csv -c s", "OFFLINE")
	l.join(guest, "")
	l.powerOn(three)
	l.awaitMesh()
	one.awaitTunnels(4, 1350)

	l.step("a member is offline during a key rotation")
	before := l.awaitMesh()
	l.cutPower(three)
	one.await("incus cluster list three -f csv -c s", "OFFLINE")
	one.incus("cluster", "rotate-key", "--yes")
	l.awaitMember("one", func(m api.MeshMember) bool { return m.PublicKey != before["one"].PublicKey })
	l.powerOn(three)
	l.awaitNewKeys(before)
	l.awaitRecovery("the rotation")
}

// awaitMember waits for a condition of a member's end of the mesh.
func (l *meshLab) awaitMember(name string, holds func(api.MeshMember) bool) {
	l.t.Helper()
	l.eventually("the condition holds for "+name, func() error {
		mesh, err := l.members[0].mesh()
		if err == nil && !holds(mesh[name]) {
			return fmt.Errorf("it is %+v", mesh[name])
		}
		return err
	})
}
