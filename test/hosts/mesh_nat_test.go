package hosts

import (
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"incusd/api"
	"incusd/internal/testenv/poll"

	"github.com/vishvananda/netlink"
)

// These tests run the mesh between sites, some of which are behind NAT.

// A topology is a cluster of three members that was formed with tokens alone.
type topology struct {
	*meshLab
	// owner and holder are the servers of a failover.
	owner, holder *host
	// dynamic is a site to which nobody connects, so that its public address may change.
	dynamic *lan
}

// homeWithWitness has two servers behind one NAT, and a public witness.
func homeWithWitness(i *internet, nat string) topology {
	home := i.lan("router", "203.0.113.2", nat)
	one, two, witness := home.server("one", "192.168.1.11"), home.server("two", "192.168.1.12"), i.server("witness", "203.0.113.7")
	l := i.bootstrap(one, enableMesh)
	l.join(two, "")
	l.join(witness, "--witness --address "+witness.address)
	return topology{l, one, two, home}
}

// officeJoinsCloud has two public servers, and one behind NAT.
func officeJoinsCloud(i *internet) topology {
	office := i.lan("router", "203.0.113.2", keepsPorts)
	one, two, inside := i.server("one", "203.0.113.11"), i.server("two", "203.0.113.12"), office.server("office", "192.168.1.11")
	l := i.bootstrap(one, enableMesh)
	l.join(two, "")
	l.join(inside, "")
	return topology{l, two, inside, office}
}

// twoSitesWithOneSubnet has two servers behind a router that forwards a port to each. The third server is at another site, and
// has the same private address as the first.
func twoSitesWithOneSubnet(i *internet) topology {
	home, office := i.lan("router1", "203.0.113.2", keepsPorts), i.lan("router2", "203.0.113.3", randomizesPorts)
	one, two, twin := home.server("one", "192.168.1.11"), home.server("two", "192.168.1.12"), office.server("twin", "192.168.1.11")
	l := i.bootstrap(one, enableMesh)
	l.join(two, "")
	one.incus("cluster", "set", "one", "cluster.mesh_endpoint="+home.forward(40001, one))

	l.step("a site without a path to one member is refused")
	token := l.invite(twin, "")
	l.t.Log(twin.joinFails(token, twin.address+":8444", `(?s)\btwo\b.*[Ff]orward.*cluster.mesh_endpoint`))
	one.incus("cluster", "set", "two", "cluster.mesh_endpoint="+home.forward(40002, two))
	l.joinWith(twin, token, twin.address+":8444")
	return topology{l, twin, two, office}
}

// survive fails a container over, changes a public address, and restarts all members.
func (c topology) survive() {
	c.awaitMesh()
	c.failOver(c.owner, c.holder)
	c.powerOn(c.owner)
	c.awaitRecovery("the failover")

	c.step("changed public address")
	c.dynamic.renumber("203.0.113.99")
	c.awaitRecovery("the changed address")
	c.eventually("the new address is an endpoint", func() error {
		if mesh := fmt.Sprint(c.awaitMesh()); !strings.Contains(mesh, "203.0.113.99:") {
			return fmt.Errorf("the mesh is %s", mesh)
		}
		return nil
	})
	c.restartAll()
	c.owner.await("busybox ping -c1 -w1 -s 3000 "+c.holder.addressOf("db"), " 0% packet loss")
}

func TestMeshJoinsAWitnessToServersBehindNAT(t *testing.T) {
	c := homeWithWitness(newInternet(t), keepsPorts)
	if links := fmt.Sprint(c.awaitMesh()["one"].Links); !strings.Contains(links, "192.168.1.12:8443") {
		t.Errorf("the servers do not use their LAN: %s", links)
	}
	c.failOver(c.owner, c.holder)
}

//test:long
func TestMeshConnectsTwoSitesWithOneSubnet(t *testing.T) {
	twoSitesWithOneSubnet(newInternet(t)).survive()
}

//test:long
func TestMeshSurvivesDisastersBehindARandomizingNAT(t *testing.T) {
	c := homeWithWitness(newInternet(t), randomizesPorts)
	one, two, witness := c.members[0], c.members[1], c.members[2]
	before := c.awaitMesh()
	one.awaitVoters()

	c.step("disabling is refused")
	t.Log(one.sh("! incus config set cluster.mesh=false", "witness"))
	one.sh("incus config get cluster.mesh; incus config set cluster.offline_threshold=11", "^true$")

	c.step("the witness returns after a key rotation")
	c.cutPower(witness)
	one.await("incus cluster list witness -f csv -c s", "OFFLINE")
	one.incus("cluster", "rotate-key", "--yes")
	c.awaitMember("one", func(m api.MeshMember) bool { return m.PublicKey != before["one"].PublicKey })
	c.powerOn(witness)
	c.awaitNewKeys(before)
	c.restartAll()

	c.step("quorum recovery, and the rejoin of a fenced member")
	c.cutPower(two)
	c.cutPower(witness)
	one.stop()
	one.sh("echo yes | incusd cluster recover-from-quorum-loss", "Recovered")
	one.start()
	two.sh("nft flush ruleset", "")
	two.spawnAndAwaitSocket()
	two.sh(joinScript(one.sh("incus cluster replace -q two", ""), two.address, ""), "")

	c.step("replacement of the witness at another address")
	successor := c.server("successor", "203.0.113.8")
	c.forget(witness)
	c.joinWith(successor, one.sh("incus cluster replace -q witness --address "+successor.address, ""), successor.address)
	successor.name = witness.name
	c.awaitRecovery("the replacement")
}

//test:long
func TestMeshRotatesAndRemovesMembersBehindNAT(t *testing.T) {
	c := officeJoinsCloud(newInternet(t))
	one, office := c.members[0], c.members[2]
	before := c.awaitMesh()

	c.step("a key rotation waits for a member that only the mesh reaches")
	one.awaitVoters()
	one.incus("config", "set", "cluster.offline_threshold=11")
	c.cutPower(office)
	one.await("incus cluster list office -f csv -c s", "OFFLINE")
	one.incus("cluster", "rotate-key", "--yes")
	c.awaitMember("one", func(m api.MeshMember) bool { return strings.Contains(m.Rotation, "office") })
	c.powerOn(office)
	c.awaitNewKeys(before)

	c.step("a second site without a path to the first is refused")
	branch := c.lan("router2", "203.0.113.3", keepsPorts).server("branch", "192.168.1.21")
	token := c.invite(branch, "")
	t.Log(branch.joinFails(token, branch.address, `(?s)\boffice\b.*[Ff]orward.*UDP`))
	requireNoMesh(branch)

	c.step("graceful removal")
	one.incus("cluster", "remove", "office")
	c.forget(office)
	office.await("incus query /1.0/cluster", `"enabled": false`)
	requireNoMesh(office)

	c.step("forced removal of a running member")
	c.joinWith(branch, token, branch.address)
	meshOne := c.awaitMesh()["one"].Address
	one.awaitVoters()
	one.incus("cluster", "remove", "branch", "--force", "--yes")
	c.forget(branch)
	c.awaitRecovery("the removal")
	(&prober{lab: c.lab}).requireBlocked(branch.asSite(), meshOne, 8443)
	branch.incus("admin", "cluster", "reset", "--yes")
	requireNoMesh(branch)
}

func needAllSites(t *testing.T) {
	if os.Getenv("SITES_ALL") == "" {
		t.Skip("run make test-sites")
	}
}

func TestMeshInEachTopology(t *testing.T) {
	needAllSites(t)
	for name, form := range map[string]func(*internet) topology{
		"home with a witness":       func(i *internet) topology { return homeWithWitness(i, keepsPorts) },
		"random ports":              func(i *internet) topology { return homeWithWitness(i, randomizesPorts) },
		"office joins the cloud":    officeJoinsCloud,
		"two sites with one subnet": twoSitesWithOneSubnet,
	} {
		t.Run(name, func(t *testing.T) { form(newInternet(t)).survive() })
	}
}

// With one server down, every write and every heartbeat depends on the distant link.
func TestMeshElectsNoLeaderOverADistantLink(t *testing.T) {
	needAllSites(t)
	i := newInternet(t)
	i.env = nil // the election timeout is automatic
	home := i.lan("router", "203.0.113.2", keepsPorts)
	one, two, witness := home.server("one", "192.168.1.11"), home.server("two", "192.168.1.12"), i.server("witness", "203.0.113.7")
	witness.distant(150*time.Millisecond, 2)
	l := i.bootstrap(one, enableMesh)
	l.join(two, "")
	l.join(witness, "--witness --address "+witness.address)
	one.awaitVoters()
	l.awaitMesh()
	one.await("incus admin cluster transfer-leader one || true; incus cluster list -f csv -c nr", "(?m)^one,.*database-leader")
	l.cutPower(two)

	const readTerm = "incus query /1.0/metrics | grep '^incus_cluster_term'"
	term, writes := one.sh(readTerm, ""), 0
	l.must(poll.Throughout(10*time.Minute, func() error {
		writes++
		one.incus("config", "set", fmt.Sprint("user.count=", writes))
		return nil
	}))
	if now := one.sh(readTerm, ""); now != term {
		t.Errorf("there was an election: %s became %s", term, now)
	}
	t.Logf("%d writes", writes)
}

//test:long
func TestMeshWithstandsMistakesAtASite(t *testing.T) {
	c := twoSitesWithOneSubnet(newInternet(t))
	one, twin := c.members[0], c.members[2]
	c.launch("a", one)
	c.awaitMesh()
	one.awaitVoters()
	one.sh("! incus warning list --all | grep 'Network unavailable'", "")

	c.step("a forward at the site's public address")
	one.incus("network", "forward", "create", "net0", "203.0.113.2", "target_address="+one.addressOf("a"))
	twin.await("nft list ruleset", "daddr 203.0.113.2 ")
	c.must(twin.links.ConntrackTableFlush(netlink.ConntrackTable))
	c.dynamic.forgetConnections()
	twin.await("busybox ping -c1 -w1 "+one.addressOf("a"), " 0% packet loss")
	one.incus("network", "forward", "delete", "net0", "203.0.113.2")

	c.step("the same forward to a container at the other site")
	c.launch("b", twin)
	one.incus("network", "forward", "create", "net0", "203.0.113.2", "target_address="+twin.addressOf("b"))
	twin.sh("! ip address | grep 203.0.113.2/ && busybox ping -c1 -w3 "+one.addressOf("a"), " 0% packet loss")
	one.await("incus cluster doctor || true", "forward_dead: "+twin.name+" does not announce the forward 203.0.113.2")
	one.incus("network", "forward", "delete", "net0", "203.0.113.2")

	c.step("a proxy device on the mesh's next port")
	one.sh(fmt.Sprintf(`incus config device override a eth0 ipv4.address=%[1]s
		incus config device add a p proxy nat=true listen=udp:%[2]s:51820 connect=udp:%[1]s:53
		! incus cluster set one cluster.mesh_port=51820 2>&1`, one.addressOf("a"), one.address), `"a" has UDP port 51820`)

	c.step("a port that only the LAN reaches")
	c.awaitMesh()
	one.incus("cluster", "set", "one", "cluster.mesh_port=51821")
	one.await("incus cluster mesh 2>&1", "has returned to port 8443")
	one.await("incus cluster mesh -f csv -c s 2>/dev/null | sort -u", "^UP$")

	c.step("a restart, and a forward on the former port")
	one.incus("config", "device", "remove", "a", "p")
	one.incus("network", "forward", "create", "net0", one.address, "--target", "one")
	one.incus("network", "forward", "port", "add", "net0", one.address, "udp", "8443", one.addressOf("a"), "--target", "one")
	one.stop()
	c.must(one.links.ConntrackTableFlush(netlink.ConntrackTable))
	one.start()
	one.await("incus cluster mesh 2>&1", "has returned to port 8443")
	one.await("incus cluster mesh -f csv -c s 2>/dev/null | sort -u", "^UP$")
}
