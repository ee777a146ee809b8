package hosts

import (
	"fmt"
	"path/filepath"
	"testing"

	"incusd/test/internal/servers"
)

// These tests run the transcripts of the guides on removals and on restores after a loss.

// backedUp gives a cluster of three the repository offsite, and backups of these instances: shop on server1, blog on server2, and
// wiki on server3. shop and wiki each have a volume data, with their name in a file.
func (m *manual) backedUp() *manual {
	m.t.Helper()
	servers.Need(m.t, "restic")
	m.varies = []string{backupIDPattern}
	m.on("server1").sh(`incus launch debian/13 shop --target server1; incus launch debian/13 blog --target server2
		incus launch debian/13 wiki --target server3
		for m in server1 server3; do incus storage volume create local data --target $m; done
		for i in shop wiki; do
			incus config device add $i data disk pool=local source=data path=/data; incus exec $i -- sh -c "echo $i >/data/owner"
		done`, "")
	m.on("server1").incus(m.on("client").serveREST().addCommand(filepath.Join(m.work, "kit.txt"))...)
	m.on("server1").awaitFirstBackups()
	m.on("server1").sh("incus backup repo kit offsite | incus backup repo confirm offsite --kit -; incus backup create --all", "cluster state created")
	return m
}

// requireOwnVolumes checks that shop and wiki run, and that neither has the other's volume.
func (m *manual) requireOwnVolumes() {
	m.t.Helper()
	m.on("server1").await("for i in shop wiki; do incus exec $i -- cat /data/owner; done", "^shop\nwiki$")
}

//test:long
func TestManualLostMember(t *testing.T) {
	m := newManual(t, "docs/how-to/lost-member.md").cluster(3).image().backedUp()
	first := m.on("server1")
	first.sh(`incus config set cluster.offline_threshold=11; for i in scratch deleted; do incus create --empty $i --target server3; done
		incus backup create deleted; incus delete deleted`, "")
	m.on("server3").reinstall()
	first.await("incus cluster list -f csv -c s | grep -c OFFLINE", "^1$")
	m.before["4. Give up what has no backup"] = m.requireOwnVolumes
	m.run()
}

//test:long
func TestManualRebuild(t *testing.T) {
	m := newManual(t, "docs/how-to/rebuild.md").cluster(3).image().backedUp()
	first, second := m.on("server1"), m.on("server2")
	first.sh("incus stop --all --force", "")
	for n := 1; n <= 3; n++ {
		m.on(fmt.Sprintf("server%d", n)).reinstall()
	}
	m.before["3. Restore the instances and volumes"] = func() {
		preseed := fmt.Sprintf("cluster: {enabled: true, server_address: %s, cluster_token: %s}", second.address, first.token("server2"))
		second.feed(preseed, "admin", "init", "--preseed")
	}
	m.before["4. Check the result"] = m.requireOwnVolumes
	m.run()
}

//test:long
func TestManualClusterBackup(t *testing.T) {
	m := newManual(t, "docs/how-to/cluster-backup.md").cluster(2)
	m.on("server1").sh("incus storage volume create local data --target server2", "")
	m.before["Restore"] = func() {
		m.on("server1").kill()
		m.on("server2").kill()
	}
	m.run()
}

//test:long
func TestManualRemove(t *testing.T) {
	m := newManual(t, "docs/how-to/remove.md").cluster(4)
	first := m.on("server1")
	first.sh(`incus config set cluster.offline_threshold=11
		incus create --empty web --target server4; incus create --empty db --target server3`, "")
	m.before["Replace a dead member"] = func() {
		first.awaitVoters()
		m.on("server3").kill()
		first.await("incus cluster list -f csv -c s | grep -c OFFLINE", "^1$")
	}
	m.before["Reset a removed server"] = func() {
		m.on("server3").spawnAndAwaitSocket()
		m.on("server3").await("incus cluster doctor 2>&1 || true", "was removed")
	}
	m.before["Disable clustering"] = func() { first.incus("cluster", "remove", "server2", "--evacuate") }
	m.run()
}
