package hosts

import (
	"fmt"
	"net"
	"testing"
)

// These tests have hosts and routers that other people have configured.

//test:long
func TestMeshJoinsAtAChosenPortAndSurvivesAnotherVPN(t *testing.T) {
	i := newInternet(t)
	one, witness := i.lan("router", "203.0.113.2", keepsPorts).server("one", "192.168.1.11"), i.server("witness", "203.0.113.7")
	l := i.bootstrap(one, enableMesh)

	l.step("another program has the default port")
	var squatter net.PacketConn
	l.must(witness.asSite().do(func() (err error) {
		squatter, err = net.ListenPacket("udp", ":8443")
		return err
	}))
	defer squatter.Close()
	const flags = "--witness --address 203.0.113.7"
	witness.joinFails(l.invite(witness, flags+":51820"), witness.address, "(?s)UDP port 8443 is in use.*--mesh-port")
	l.join(witness, flags+" --mesh-port 51820")
	if port := l.awaitMesh()["witness"].Port; port != 51820 {
		t.Errorf("the witness listens on port %d", port)
	}
	one.sh("incus cluster get witness cluster.mesh_port", "^51820$")

	l.step("an exit node")
	one.sh(`ip tuntap add vpn0 mode tun; ip link set vpn0 up; ip -6 address add fd7a::2/128 dev vpn0
		ip -6 route add default dev vpn0 table 52; ip -6 rule add priority 5270 lookup 52`, "")
	one.await("busybox ping -c1 -w1 "+l.awaitMesh()["witness"].Address, " 0% packet loss")
}

//test:long
func TestMeshAdviceNamesATranslatedOrChangedAddress(t *testing.T) {
	i := newInternet(t)
	home := i.lan("router", "203.0.113.2", keepsPorts)
	cloud, one, two := i.server("cloud", "203.0.113.7"), home.server("one", "192.168.1.11"), home.server("two", "192.168.1.12")
	l := i.bootstrap(cloud, clearText)

	l.step("a server behind NAT, and no mesh")
	one.joinFails(l.invite(one, ""), one.address, `came from 203\.0\.113\.2\. If it is behind NAT.*cluster\.mesh=true`)
	cloud.sh(enableMesh, "")
	l.join(one, "")
	l.join(two, "")
	one.awaitVoters()
	l.awaitMesh()

	l.step("a new router with another subnet")
	home.router.sh("ip -4 address flush dev hub; ip address add 192.168.178.1/24 dev hub", "")
	for n, h := range []*host{one, two} {
		l.cutPower(h)
		h.address = fmt.Sprintf("192.168.178.%d", 11+n)
		h.sh("ip -4 address flush dev eth0; ip address add "+h.address+"/24 dev eth0; ip route add default via 192.168.178.1", "")
	}
	for _, h := range []*host{one, two} {
		h.sh("nft flush ruleset", "")
		h.spawnAndAwaitSocket() // one of them is not ready if the other leads
	}
	for _, h := range []*host{one, cloud} {
		h.await("incus cluster doctor || true", `address_wrong: Other servers cannot reach one at 192\.168\.1\.11`)
	}
	for _, h := range []*host{one, two} {
		h.await("incus admin cluster set-address "+h.address, "This member moved")
	}
	l.awaitRecovery("the new addresses")
}
