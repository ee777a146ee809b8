package hosts

import (
	"testing"

	"incusd/internal/host/fence"
	"incusd/test/servers"
)

// These tests run the transcripts of the guides on workloads.

func TestManualInstances(t *testing.T) {
	m := newManual(t, "docs/how-to/instances.md").cluster(3).bridge().image()
	m.before["Without quorum"] = func() {
		m.on("server2").kill()
		m.on("server3").kill()
		m.on("server1").await("incus config set web1 user.note=refused 2>&1 || true", "No quorum")
	}
	m.run()
}

func TestManualSnapshots(t *testing.T) {
	m := newManual(t, "docs/how-to/snapshots.md").cluster(1).image()
	m.before["Take a snapshot"] = func() { m.on("server1").incus("launch", "debian/13", "web1") }
	m.run()
}

func TestManualStorage(t *testing.T) {
	servers.Need(t, "mkfs.btrfs")
	newManual(t, "docs/how-to/storage.md").cluster(3).bridge().image().run()
}

func TestManualMove(t *testing.T) {
	m := newManual(t, "docs/how-to/move.md").cluster(3).image()
	m.before["Move a running container"] = func() {
		m.on("server1").sh("incus storage create fast dir; incus launch debian/13 web1 --target server1", "")
	}
	m.run()
}

func TestManualFailover(t *testing.T) {
	m := newManual(t, "docs/how-to/failover.md")
	if err := fence.Check(); err != nil {
		t.Skipf("the kernel cannot load the fence: %v", err)
	}
	m.cluster(3).bridge().image()
	m.before["Protect a container"] = func() { m.on("server1").incus("launch", "debian/13", "db", "--target", "server2") }
	m.before["When the owner fails"] = func() {
		m.on("server1").await("incus replica list -f yaml", `failover_timeout: 10\b`)
		m.powerOff(m.on("server2"))
	}
	m.run()
}
