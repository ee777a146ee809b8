package hosts

import (
	"os"
	"path/filepath"
	"testing"

	"incusd/test/internal/binaries"
	"incusd/test/internal/hookenv"
	"incusd/test/internal/servers"
)

// These tests run the transcripts of the README and the guides on the cluster.

func TestManualReadme(t *testing.T) {
	newManual(t, "README.md").image().run()
}

// reinstall gives a host an empty daemon. Its containers must be stopped.
func (h *host) reinstall() {
	h.t.Helper()
	h.end()
	servers.UnmountPools(h.state)
	h.must(os.RemoveAll(h.state))
	h.must(os.Mkdir(h.state, 0o711))
	h.sh("ip link delete incusbr0 || true", "")
	h.start()
}

// directory creates a directory that stands in for a path of the page.
func (m *manual) directory(shown string) string {
	m.replace[shown] = filepath.Join(m.dir, filepath.Base(shown))
	m.must(os.Mkdir(m.replace[shown], 0o711))
	return m.replace[shown]
}

func TestManualBootstrap(t *testing.T) {
	m := newManual(t, "docs/how-to/bootstrap.md")
	m.before["From a standalone server"] = m.on("server1").reinstall
	m.before["From a preseed file"] = m.on("server1").reinstall
	m.run()
}

func TestManualJoin(t *testing.T) {
	m := newManual(t, "docs/how-to/join.md").cluster(1)
	m.directory("/srv/pool")
	m.run()
}

//test:long
func TestManualMembers(t *testing.T) {
	m := newManual(t, "docs/how-to/members.md").cluster(3)
	m.on("server2").sh("ip address add 192.0.2.112/24 dev eth0", "")
	m.run()
}

//test:long
func TestManualWitness(t *testing.T) {
	newManual(t, "docs/how-to/witness.md").cluster(2).bridge().run()
}

//test:long
func TestManualCertificates(t *testing.T) {
	m := newManual(t, "docs/how-to/certificates.md").cluster(1)
	other := m.on("server2").state // for a key pair
	m.on("server1").sh("cd "+m.work+"; cp "+other+"/server.crt cluster.crt; cp "+other+"/server.key cluster.key", "")
	m.run()
}

//test:long
func TestManualAudit(t *testing.T) {
	newManual(t, "docs/how-to/audit.md").cluster(1).run()
}

//test:long
func TestManualRemotes(t *testing.T) {
	m := newManual(t, "docs/how-to/remotes.md").cluster(2).image()
	m.on("server1").incus("launch", "debian/13", "web", "--target", "server1")
	m.before["Copy and move between clusters"] = func() {
		lab := m.on("server4")
		lab.sh(`incus config set core.https_address=192.0.2.104; incus storage create local dir
			incus profile device add default root disk path=/ pool=local`, "")
		m.on("client").sh("incus remote add lab "+lab.sh("incus config trust add laptop --quiet", ""), "")
	}
	m.run()
}

//test:long
func TestManualMaintenance(t *testing.T) {
	m := newManual(t, "docs/how-to/maintenance.md").rolloutCluster().image()
	one, two := m.on("server1"), m.on("server2")
	one.sh(`incus launch debian/13 app --target server1
		incus launch debian/13 web --target server3; incus launch debian/13 db --target server3 -c cluster.evacuate=stop`, "")
	var stopHooks func()
	m.before["Reboot all members"] = func() { stopHooks = m.serveRollouts() }
	m.before["If the rollout pauses"] = func() {
		m.must(two.hooks.SetHook("before-reboot", "echo 'E: dpkg was interrupted'; exit 100"))
		one.inBackground("cluster", "reboot", "server2", "--force", "--settle", "0").ends(false, "The rollout is paused")
	}
	m.before["incus cluster rollout resume"] = func() { m.must(two.hooks.SetHook("before-reboot", "true")) }
	m.before["Reboot on a schedule"] = func() {
		stopHooks()
		m.must(m.on("server3").hooks.InstallKernel("99.0.0"))
	}
	m.before["Evacuate a member"] = func() { one.incus("config", "unset", "cluster.reboot_schedule") } // it may be Sunday
	m.run()
}

//test:long
func TestManualUpgrade(t *testing.T) {
	m := newManual(t, "docs/how-to/upgrade.md")
	servers.Need(t, "dpkg-deb")
	var err error
	m.replace["incusd_0.6.0_amd64.deb"], err = hookenv.Package(t.TempDir(), binaries.Dir, "0.6.0")
	m.must(err)
	m.varies = []string{`0\.5\.0|0\.6\.0~dev\S*`} // this tree plays the former release
	m.rolloutCluster().serveRollouts()
	m.run()
}

// rolloutCluster forms a cluster of three whose hosts have hooks. Its rollouts have no settle time.
func (m *manual) rolloutCluster() *manual {
	m.t.Helper()
	m.withHooks()
	for _, command := range []string{"incus cluster reboot", "incus cluster upgrade"} {
		m.replace[command] = command + " --settle 0"
	}
	return m.cluster(3)
}

// serveRollouts makes server1 the leader, as in the plans of the pages, and calls serveHooks.
func (m *manual) serveRollouts() (stop func()) {
	m.t.Helper()
	m.on("server1").await("incus admin cluster transfer-leader server1 || true; incus cluster list -f csv -c nr", "server1,.*leader")
	return serveHooks(m.on("server1"), m.on("server2"), m.on("server3"))
}

//test:long
func TestManualTroubleshooting(t *testing.T) {
	m := newManual(t, "docs/how-to/troubleshooting.md").cluster(3)
	m.on("server1").incus("config", "set", "cluster.offline_threshold=11")
	m.on("server3").kill()
	m.run()
}

//test:long
func TestManualQuorumLoss(t *testing.T) {
	m := newManual(t, "docs/how-to/quorum-loss.md").cluster(3)
	m.on("server2").kill()
	m.on("server3").kill()
	m.varies = []string{`segment ID: \d+`, `entry \d+ of term \d+`, `\d{8}T\d{6}Z`}
	m.before["incus admin init"] = m.on("server2").spawnAndAwaitSocket
	m.run()
}

// awaitRecord waits until a dir pool has the recovery record of an instance, which the daemon writes asynchronously.
func (h *host) awaitRecord(pool, instance string) {
	h.t.Helper()
	h.await(`grep -rl --exclude-dir=rootfs '"`+instance+`"' `+pool, "^/")
}

//test:long
func TestManualRejoin(t *testing.T) {
	m := newManual(t, "docs/how-to/rejoin.md").cluster(2).image()
	m.on("server1").incus("launch", "debian/13", "web", "--target", "server2")
	m.on("server2").awaitRecord(m.on("server2").state+"/storage-pools/local", "web")
	m.on("server2").stop()
	m.on("server1").incus("cluster", "remove", "server2", "--force", "--yes")
	m.before["2. Join with the token"] = m.on("server2").spawnAndAwaitSocket
	m.run()
}

//test:long
func TestManualRecoverPools(t *testing.T) {
	m := newManual(t, "docs/how-to/recover-pools.md").image()
	h := m.on("server1")
	pool := m.directory("/srv/pool")
	h.sh("incus storage create local dir source="+pool+"; incus create debian/13 web --storage local", "")
	h.awaitRecord(pool, "web")
	h.reinstall()
	m.run()
}
