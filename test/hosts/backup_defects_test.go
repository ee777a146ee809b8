package hosts

import (
	"path/filepath"
	"testing"

	"incusd/test/internal/servers"
)

//test:long
func TestManualBackups(t *testing.T) {
	m := newManual(t, "docs/how-to/backups.md").cluster(1).image()
	m.replace["rest:https://backup.example.org/cluster"] = m.on("client").serveREST().url
	m.replace["'...'"] = storageSecret
	m.varies = []string{backupIDPattern}
	m.on("server1").sh(`for v in www archive; do incus storage volume create local $v; done
		incus launch debian/13 web; incus storage volume attach local www web /srv; incus create debian/13 scratch
		incus exec web -- sh -c 'echo hello >/srv/index.html'`, "")
	m.before["Schedules"] = func() { m.on("server1").awaitFirstBackups() }
	m.before["incus backup restore web 4f2a9c1e"] = func() {
		m.replace["4f2a9c1e"] = m.on("server1").sh("incus backup list web -f csv -c i", "")
	}
	m.run()
}

// awaitFirstBackups waits for the backups that a new default repository starts, if the cluster has an image.
func (h *host) awaitFirstBackups() {
	h.t.Helper()
	h.await("incus backup status --all-projects -f csv -c bm | grep -v excluded | grep -c ^, || true", "^0$")
	h.await("incus backup list -f csv -c t 2>/dev/null | grep -e image -e cluster", `image\n(cluster\n)*cluster$`)
}

const backupIDPattern = `\b[0-9a-f]{8}\b`

// TestDefectsOfRealBackups damages a repository behind the cluster's back, and repairs it with restic.
//
//test:long
func TestDefectsOfRealBackups(t *testing.T) {
	t.Parallel()
	h := newBackupLab(t).host("server1", "192.0.2.101")
	servers.Need(t, "restic")
	repository, kit := filepath.Join(h.state, "repository"), filepath.Join(h.state, "kit.txt")
	h.sh(`incus storage create local btrfs size=1GiB
		incus storage volume create local data size=20MiB backups.keep=last=1 backups.schedule=@never
		incus backup repo add offsite `+repository+" --kit "+kit, "")
	h.await("incus backup list -f csv -c t 2>/dev/null", "^cluster$")
	volume := h.inPool("custom/default_data")
	const (
		backUp = "incus backup create --volume local/data; "
		pull   = "incus backup file pull --volume local/data/marker - 2>&1"
		// newestPack finds the only pack with the large file of the latest backup.
		newestPack = "pack=$(ls -t $(find $RESTIC_REPOSITORY/data -type f -size +500k) | head -n 1); "
	)
	withRestic := "set -a; . " + kit + "; set +a; export RESTIC_CACHE_DIR=" + t.TempDir() + "; cd " + t.TempDir() + "; "
	write := func(marker string) {
		h.sh("cd "+volume+"; echo "+marker+" >marker; head -c 8M /dev/urandom >large; "+backUp, "created")
	}
	write("good")

	t.Log("a prune forgets nothing if a pack is missing")
	write("lost")
	h.sh(withRestic+newestPack+"rm $pack; ! incus backup prune offsite", "is damaged")
	h.sh("incus backup list --volume local/data -f csv -c t 2>/dev/null", "^volume\nvolume$")

	t.Log("the repair truncates the later backup")
	h.sh(withRestic+"restic repair index; restic repair snapshots --forget", "")
	h.sh("! incus backup verify offsite", `volume "data".* is truncated`)
	h.sh("incus backup prune offsite >/dev/null; incus backup list --volume local/data -f csv -c t 2>/dev/null", `^volume\nvolume \(truncated\)$`)
	h.sh("incus backup restore --volume local/data 2>&1", "later backup .* is truncated")
	h.sh("cat "+h.inPool("custom/default_data")+"/marker", "^good$")

	t.Log("a backup from the future")
	write("future")
	h.sh(withRestic+"restic rewrite --forget --new-time '2100-01-01 00:00:00' latest; "+pull, "(?s)dated in the future.*\ngood$")

	t.Log("reflinked copies exceed the size")
	h.sh("cd "+volume+"; echo large >marker; for n in 1 2 3; do cp --reflink=always large copy$n; done; "+backUp, "created")
	h.sh("! incus backup verify offsite --restore", "too large for its volume")
	h.sh(pull, "\ngood$")
	h.sh("incus storage volume set local data size=100MiB; incus backup verify offsite --restore", "can be restored")
	h.sh(pull, "\nlarge$")
}
