package hosts

import (
	"fmt"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"incusd/test/internal/servers"
)

// A namedCluster has three members with an overlay, whose addresses are names in DNS.
type namedCluster struct {
	*lab
	hosts         []*host
	first, second *nameServer
}

func newNamedCluster(t *testing.T) *namedCluster {
	c := &namedCluster{lab: overlayLab(t)}
	c.env = []string{sharedCPUs}
	// No host has 192.0.2.9, and its packets are dropped.
	records := map[string]string{"node1.lab": "192.0.2.101", "node2.lab": "192.0.2.102", "node3.lab": "192.0.2.9 192.0.2.103"}
	c.first, c.second = c.useNameServers(records, "node1", "node2", "node3")
	for i := range 3 {
		h := c.host(fmt.Sprint("node", i+1), fmt.Sprint("192.0.2.", 101+i))
		h.sh("ip neighbor add 192.0.2.9 lladdr 02:00:00:00:00:09 dev eth0", "")
		c.hosts = append(c.hosts, h)
	}
	c.hosts[0].sh("incus config set core.https_address=node1.lab; incus cluster enable node1; "+createClearOverlay, "")
	for _, h := range c.hosts[1:] {
		h.sh(joinScript(c.hosts[0].token(h.name), h.name+".lab", ""), "")
	}
	c.hosts[0].awaitVoters()
	return c
}

// add joins the host with that number, and returns it.
func (c *namedCluster) add(number int) *host {
	name, address := fmt.Sprint("node", number), fmt.Sprint("192.0.2.", 100+number)
	c.setDNS(answerQueries, map[string]string{name + ".lab": address})
	c.etcHosts[name] = ""
	h := c.host(name, address)
	h.sh(joinScript(c.hosts[0].token(name), name+".lab", ""), "")
	return h
}

func (c *namedCluster) setDNS(code int, records map[string]string) {
	c.first.set(code, records)
	c.second.set(code, records)
}

// killLeader requires that the other members accept changes and reach each other's API.
func (c *namedCluster) killLeader() {
	c.t.Helper()
	name := c.hosts[0].sh("incus cluster list -f csv -c nr | grep database-leader | cut -d, -f1", "^node.$")
	at := slices.IndexFunc(c.hosts, func(h *host) bool { return h.name == name })
	c.hosts[at].kill()
	began, survivors := time.Now(), slices.Delete(slices.Clone(c.hosts), at, at+1)
	for i, h := range survivors {
		h.await("incus config set user.by="+h.name+" && echo written", "written")
		h.sh("incus info --target "+survivors[1-i].name, "server_name: "+survivors[1-i].name)
	}
	c.t.Logf("both survivors have written %s after the death of %s", time.Since(began).Round(time.Millisecond), name)
	c.hosts[at].start()
}

func (c *namedCluster) restartAll() {
	for _, h := range c.hosts {
		h.kill()
	}
	startAll(c.hosts...)
}

// requireHealthy waits until every member's doctor finds no error, and all tunnels work.
func (c *namedCluster) requireHealthy() {
	c.t.Helper()
	for _, h := range c.hosts {
		h.await(`report=$(incus cluster doctor) && ! echo "$report" | grep -e address_wrong -e entity_ -e not_listening && echo healthy || echo "$report"`, "^healthy$")
	}
	c.hosts[0].awaitTunnels(3, 1450)
}

//test:long
func TestMembersWithNamesNeedNoNameServer(t *testing.T) {
	c := newNamedCluster(t)
	c.setDNS(answerQueries, map[string]string{"node1.lab": "192.0.2.9", "node2.lab": "192.0.2.9", "node3.lab": "192.0.2.9"})
	c.killLeader()
	c.first.set(dropQueries, nil)
	c.second.set(answerQueries, map[string]string{"node1.lab": "192.0.2.101", "node2.lab": "192.0.2.102", "node3.lab": "192.0.2.103"})
	c.requireHealthy()

	for _, fault := range []struct {
		code    int
		records map[string]string
	}{
		{dropQueries, nil},
		{serverFailure, nil},
		{unknownName, nil},
		{answerQueries, map[string]string{"node1.lab": "192.0.2.102", "node2.lab": "192.0.2.9", "node3.lab": "192.0.2.101"}},
		{answerQueries, map[string]string{"node1.lab": "127.0.0.1", "node2.lab": "127.0.0.1", "node3.lab": "0.0.0.0"}},
	} {
		t.Logf("name servers: %+v", fault)
		c.setDNS(fault.code, fault.records)
		c.restartAll()
		c.requireHealthy()
		c.killLeader()
	}
}

//test:long
func TestJoinAndRemoteGetPastADeadFirstNameServer(t *testing.T) {
	c := newNamedCluster(t)
	c.setDNS(answerQueries, map[string]string{"node4.lab": "192.0.2.104", "cluster.lab": "192.0.2.101"})
	c.etcHosts["node4"] = ""
	joiner := c.host("node4", "192.0.2.104")
	c.first.set(dropQueries, nil)
	joiner.sh(joinScript(c.hosts[0].token("node4"), "node4.lab", ""), "")
	token := c.hosts[0].incus("config", "trust", "add", "laptop", "--quiet")
	joiner.incus("remote", "add", "prod", "cluster.lab", "--accept-certificate", "--token", strings.TrimSpace(token))
}

// A join connects the new member to the leader and a few others, but most followers never need each other.
//
//test:long
func TestFollowersReachEachOtherBeforeTheyNeedTo(t *testing.T) {
	c := newNamedCluster(t)
	all := append(c.hosts, c.add(4), c.add(5), c.add(6))
	wrong := map[string]string{}
	for _, h := range all {
		h.await("grep -o verified $INCUS_DIR/names.json | wc -l", "^6$")
		wrong[h.name+".lab"] = "192.0.2.9"
	}
	c.setDNS(answerQueries, wrong)
	for _, from := range all {
		for _, to := range all {
			from.sh("incus info --target "+to.name, "server_name: "+to.name)
		}
	}
}

//test:long
func TestMembersFollowANameToItsNewAddress(t *testing.T) {
	c := newNamedCluster(t)
	one, two, three := c.hosts[0], c.hosts[1], c.hosts[2]
	two.sh("ip address del 192.0.2.102/24 dev eth0; ip address add 192.0.2.112/24 dev eth0", "") // the old address is silent
	c.setDNS(answerQueries, map[string]string{"node2.lab": "192.0.2.112"})
	c.requireHealthy()

	// Two members swap their addresses, so each old one leads to another server.
	one.stop()
	three.stop()
	one.sh("ip address del 192.0.2.101/24 dev eth0; ip address add 192.0.2.103/24 dev eth0", "")
	three.sh("ip address del 192.0.2.103/24 dev eth0; ip address add 192.0.2.101/24 dev eth0", "")
	two.sh("ip neighbor flush all", "")
	c.setDNS(answerQueries, map[string]string{"node1.lab": "192.0.2.103", "node3.lab": "192.0.2.101"})
	startAll(one, three)
	c.requireHealthy()

	// A member misses a join, and learns the new member's address from that member's connection.
	three.stop()
	c.add(4)
	c.setDNS(dropQueries, nil)
	c.restartAll()
	three.await("incus info --target node4", "server_name: node4")
	three.sh("incus info --target node1; incus info --target node2", "")
}

//test:long
func TestGuardRenewsLeasesWithoutANameServer(t *testing.T) {
	servers.NeedContainers(t)
	c := newNamedCluster(t)
	owner, holder := c.hosts[0], c.hosts[1]
	owner.sh(`for m in node1 node2 node3; do incus storage create local dir --target $m; done; incus storage create local dir
		incus image import --alias tiny `+servers.TinyImage(t), "")
	t.Cleanup(func() {
		startAll(c.hosts...)
		holder.await("incus list -f csv -c n | xargs -r incus delete --force && echo deleted", "deleted$")
		(&failoverLab{lab: c.lab}).awaitGuardExit(owner)
	})
	c.setDNS(dropQueries, nil)
	owner.sh(`incus launch tiny db --target node1 --storage local --network net0
		incus config set db replication.interval=1m replication.target=node2 replication.failover=auto`, "")
	const protected = "incus replica sync db && incus replica list -f csv -c nf"
	holder.await(protected, "db,PROTECTED")

	// A new guard has no connection, and must renew the lease for its daemon to start the container.
	for pid, args := range owner.processes() {
		if strings.HasPrefix(args, "incusd failover-guard ") {
			c.must(syscall.Kill(pid, syscall.SIGKILL))
		}
	}
	owner.sh("incus restart --force db", "")
	holder.await(protected+" && incus list -f csv -c nsL", "db,PROTECTED\ndb,RUNNING,node1")
}
