package hosts

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"

	"incusd/internal/testenv/liveness"
	"incusd/internal/testenv/seeds"
	"incusd/test/internal/servers"
)

// TestRandomBackupHistory runs one round of a servers.BackupHistory on three members with btrfs. BACKUP_SEEDS selects the seeds.
//
//test:long
func TestRandomBackupHistory(t *testing.T) {
	t.Parallel()
	for _, seed := range seeds.FromEnv(t, "BACKUP_SEEDS", "1") {
		t.Run(fmt.Sprint("seed=", seed), func(t *testing.T) { runBackupHistory(t, seed) })
	}
}

func runBackupHistory(t *testing.T, seed uint64) {
	l := newBackupLab(t)
	servers.Need(t, "restic")
	l.env = []string{sharedCPUs}
	members := l.three()
	first, byName := members[0], map[string]*host{}
	first.sh(`incus config set core.https_address=192.0.2.101 cluster.offline_threshold=11; incus cluster enable server1
		incus storage create local btrfs size=1GiB; incus image import --alias tiny `+servers.MapWriteImage(t)+`
		incus backup repo add offsite `+filepath.Join(l.dir, "repository")+" --kit "+filepath.Join(l.dir, "kit.txt"), "")
	for _, h := range members[1:] {
		byName[h.name] = h
		h.joinLab(first)
	}
	history := servers.BackupHistory{
		T: t, Pools: []string{"local"}, Members: []string{"server1", "server2", "server3"},
		Shell: func(script string) string { return first.sh(script, "") },
		Lose: func(name string) {
			first.awaitVoters() // the quorum survives
			lost := byName[name]
			(&failoverLab{lab: l}).powerOff(lost)
			servers.UnmountPools(lost.state)
			l.must(os.RemoveAll(lost.state))
			first.await("incus cluster remove "+name+" --force --yes", "removed")
		},
		Replace: func(name string) {
			h := byName[name]
			l.must(os.Mkdir(h.state, 0o711))
			(&failoverLab{lab: l}).powerOn(h)
			h.joinLab(first)
		},
	}
	history.Run(seed, 1)

	writers := make(map[string]liveness.Writer)
	for _, h := range members {
		writers[h.name] = func(_ context.Context, key, value string) error {
			_, _, err := h.exec("", "incus", "config", "set", key+"="+value)
			return err
		}
	}
	l.must(liveness.Check(t.Context(), time.Now(), writers))
}
