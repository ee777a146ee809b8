package hosts

import (
	"fmt"
	"os"
	"strings"
	"testing"

	"incusd/api"
)

// These tests change the addresses, ports and hosts of members that only the mesh reaches.

//test:long
func TestMeshFollowsTheWitnessToOtherPortsAndAddresses(t *testing.T) {
	c := homeWithWitness(newInternet(t), keepsPorts)
	one, two, witness := c.members[0], c.members[1], c.members[2]
	c.faults.drop(witness, "input", "iifname eth0 meta l4proto tcp")
	c.faults.drop(witness, "input", "iifname eth0 udp dport 51820")
	one.awaitVoters()
	c.awaitMesh()

	c.step("a closed port is given up")
	witness.sh("! incus admin cluster set-address 203.0.113.7:51820", "(?i)reach")
	one.incus("cluster", "set", "witness", "cluster.mesh_port=51820")
	c.awaitMember("witness", func(m api.MeshMember) bool { return strings.Contains(m.Problem, "has returned to port 8443") })
	one.incus("cluster", "set", "witness", "cluster.mesh_port=51821")
	c.awaitMember("witness", func(m api.MeshMember) bool { return m.Port == 51821 && m.Problem == "" })
	c.awaitRecovery("the changed port")

	c.step("a replacement inherits the port")
	c.cutPower(witness)
	c.forget(witness)
	one.await("incus config set cluster.offline_threshold=11; incus cluster list witness -f csv -c s", "OFFLINE")
	witness.sh("ip -4 address flush dev eth0", "")
	successor := c.server("successor", witness.address)
	c.dynamic.router.sh("ip neighbor flush all", "") // it ignores another MAC address within a second of the witness's last ARP reply
	c.faults.drop(successor, "input", "iifname eth0 udp dport 8443")
	c.joinWith(successor, one.sh("incus cluster replace -q witness", ""), successor.address)
	successor.name = witness.name
	c.awaitRecovery("the replacement")
	one.awaitVoters()

	c.step("the address changes without a quorum")
	c.cutPower(two)
	c.forget(two)
	one.stop()
	successor.stop()
	successor.sh("ip -4 address flush dev eth0; ip address add 203.0.113.8/24 dev eth0", "")
	for _, h := range c.members {
		h.sh("members=$(incusd cluster show | sed s/203.0.113.7/203.0.113.8/); echo \"$members\" | incusd cluster edit", "")
	}
	startAll(c.members...)
	one.await("incus config set user.moved=true && incus cluster list witness -f csv -c u", "203.0.113.8")
}

//test:long
func TestMeshExcludesACopyOfAMemberAtAnotherSite(t *testing.T) {
	c := officeJoinsCloud(newInternet(t))
	office := c.members[2]
	c.members[0].awaitVoters()
	c.awaitMesh()
	copied := c.lan("router2", "203.0.113.3", keepsPorts).attach("copy", office.address)
	copied.sh("ip route add default via "+lanGateway, "")
	office.stop()
	copied.sh(fmt.Sprintf("cd %s; cp -a database server.* cluster.* %s", office.state, copied.state), "")
	office.start()
	c.awaitRecovery("the restart")

	c.step("the copy starts")
	copied.spawnAndAwaitSocket()
	c.t.Cleanup(func() { c.cutPower(copied) })
	copied.await("incus config set user.copy=true || true", "Two servers answer in the mesh")
	c.awaitRecovery("the copy")
}

//test:long
func TestMeshFindsASiteByItsChangedName(t *testing.T) {
	i := newInternet(t)
	i.etcHosts = map[string]string{"two": "203.0.113.2 home.example.net"}
	home, office := i.lan("router1", "203.0.113.2", keepsPorts), i.lan("router2", "203.0.113.3", randomizesPorts)
	one, two := home.server("one", "192.168.1.11"), office.server("two", "192.168.1.21")
	l := i.bootstrap(one, enableMesh)
	home.forward(40001, one)
	one.incus("cluster", "set", "one", "cluster.mesh_endpoint=home.example.net:40001")
	l.join(two, "")
	l.awaitMesh()

	home.renumber("203.0.113.99")
	l.must(os.WriteFile(two.state+".hosts", []byte("203.0.113.99 home.example.net\n"), 0o644))
	l.awaitRecovery("the changed name")
}

//test:long
func TestMeshOfARestoredClusterReadmitsItsMembers(t *testing.T) {
	c := officeJoinsCloud(newInternet(t))
	one, two, office := c.members[0], c.members[1], c.members[2]
	one.awaitVoters()
	before := c.awaitMesh()
	backup := one.state + ".backup"
	one.incus("admin", "cluster", "backup", backup)
	for _, h := range []*host{one, two} {
		c.cutPower(h)
		c.forget(h)
	}

	c.step("restore")
	rebuilt := c.server("rebuilt", "203.0.113.13")
	rebuilt.sh("incus admin cluster restore --yes --name one --pool local=dir --address "+rebuilt.address+" "+backup, "")
	rebuilt.name = one.name
	c.forget(office)
	c.add(rebuilt)
	if restored := c.awaitMesh()["one"]; restored.PublicKey == before["one"].PublicKey {
		t.Error("the backup has had the private key")
	}

	c.step("the survivor behind NAT rejoins")
	c.joinWith(office, rebuilt.sh("incus cluster replace -q office", ""), office.address)
	c.awaitRecovery("the restore")
}

//test:long
func TestMeshAndForwardsLeaveEachOtherIntact(t *testing.T) {
	i := newInternet(t)
	home := i.lan("router", "203.0.113.2", keepsPorts)
	one, two, cloud := home.server("one", "192.168.1.11"), home.server("two", "192.168.1.12"), i.server("cloud", "203.0.113.7")
	l := i.bootstrap(one, enableMesh)
	l.join(two, "")
	l.join(cloud, "--address "+cloud.address)
	l.launch("a", one)
	l.launch("b", two) // the evacuation would prefer the empty member
	one.addressOf("a")

	l.step("a forward cannot take the port or an address of the mesh")
	const addPorts = "incus network forward port add net0 203.0.113.7 udp --create "
	one.sh("! "+addPorts+"8000-9000 a", "carries the mesh of member cloud")
	one.sh(addPorts+"9001 a; ! incus cluster set cloud cluster.mesh_port=9001", "carries the mesh of member cloud")
	one.sh("! incus network forward create net0 "+prefixOf(l.awaitMesh()["one"].Address).String()+"99", "belongs to the mesh")

	l.step("a floating address stays on its LAN")
	one.sh("incus network forward port add net0 192.168.1.50 tcp 80 a --create", "")
	one.sh("! incus move a --target cloud --stateless --refresh", "not on the LAN of the floating address 192.168.1.50")
	one.sh("incus cluster evacuate one --force >/dev/null; incus list a -f csv -c L", "(?m)^two$")
}
