package hosts

import (
	"strings"
	"testing"
)

func TestNoBridgeTakesOverTheRouteToAMemberOrAGateway(t *testing.T) {
	l := overlayLab(t)
	one, two, three := l.host("server1", "192.0.2.101"), l.host("server2", "192.0.2.102"), l.host("server3", "192.0.2.103")
	const create, bootstrap = "incus network create ", `{config: {core.https_address: 192.0.2.101}, cluster: {enabled: true, server_name: server1}`
	one.sh("! echo '"+bootstrap+", networks: [{name: lan, config: {ipv4.address: 192.0.2.200/24}}]}' | incus admin init --preseed",
		"would take over the route to 192.0.2.101")
	one.sh("echo '"+bootstrap+"}' | incus admin init --preseed; "+create+"br0 ipv4.address=10.9.0.1/24", "^Network br0 created$")
	two.joinLab(one)

	for _, address := range []string{"192.0.2.200/24", "192.0.2.97/28", "192.0.2.102/16"} {
		one.sh("! "+create+"lan ipv4.address="+address, "(?s)192.0.2.102, which is the address of member server2.*ipv4.address=auto")
	}
	two.sh("! incus network set br0 ipv4.address=192.0.2.97/28", "the address of member server1")
	two.sh("! incus network set br0 ipv4.routes=192.0.2.96/28", "remove 192.0.2.96/28 from ipv4.routes")

	t.Log("the gateway of only one member")
	two.sh("ip address add 10.5.0.2/24 dev eth0; ip route add default via 10.5.0.1", "")
	one.sh("! "+create+"lan ipv4.address=10.5.0.9/24", `network "lan" on server2: .* the default gateway`)
	if one.hasLink("lan") || two.hasLink("lan") {
		t.Error("a refused network has a bridge")
	}

	t.Log("a join")
	token := one.token("server3")
	three.sh("ip address add 10.9.0.7/24 dev eth0; ip route add default via 10.9.0.254", "")
	if out := three.joinFails(token, three.address, "(?s)the default gateway.*incus network edit br0"); strings.Count(out, "take over") != 1 {
		t.Errorf("the refusal is repeated: %s", out)
	}
	three.joinFails(token, two.address, "already has a member with address")
	three.joinFails(token, "127.0.1.1", "is a loopback address")

	t.Log("a harmless overlap")
	one.sh(create+"br1 ipv4.address=10.9.0.2/24", `Warning: .* overlaps the subnet 10.9.0.0/24 of the interface "br0" on server1, server2`)
	one.await("incus cluster doctor", "subnet_overlap: On server1 and server2, ipv4.address=10.9.0.2/24")
	one.incus("network", "delete", "br1")

	t.Log("a member that moves into a bridge's subnet")
	two.sh("ip address add 10.9.0.102/32 dev eth0", "")
	one.sh("ip route add 10.9.0.102 dev eth0", "")
	two.incus("admin", "cluster", "set-address", "10.9.0.102")
	one.sh("ip route delete 10.9.0.102 dev eth0", "")
	one.await("incus cluster doctor", "(?s)route_captured: .*member server2.*ip address delete 10.9.0.1/24 dev br0")
	one.sh("ip route add 10.9.0.102 dev eth0", "")
}

func TestTokenOutlivesTheNameOfAMember(t *testing.T) {
	l := overlayLab(t)
	l.etcHosts = map[string]string{"server1": "127.0.1.1 first", "server2": "192.0.2.101 first", "server3": ""}
	all := l.three()
	one, three := all[0], all[2]
	one.sh("incus config set core.https_address=first; incus cluster enable server1", "")
	all[1].joinLab(one)
	token := one.token("server3")
	three.joinFails(token, three.address, `"first" cannot be resolved`)
	one.incus("admin", "cluster", "set-address", one.address)
	three.sh(joinScript(token, three.address, ""), "")
}
