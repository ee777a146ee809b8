package hosts

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"incusd/test/internal/servers"
)

// TestTenantsBackupsHarmNoOtherProject has the real restic restore reflinked copies beyond a quota, and read a sparse file.
//
//test:long
func TestTenantsBackupsHarmNoOtherProject(t *testing.T) {
	t.Parallel()
	h := newBackupLab(t).host("server1", "192.0.2.101")
	servers.Need(t, "restic")
	h.sh(`incus storage create local btrfs size=2GiB; incus image import --alias tiny `+servers.TinyImage(t)+`
		incus create tiny blue -s local
		incus project create red -c features.images=false -c restricted=true -c restricted.backups=allow -c limits.disk=200MiB
		incus profile device add default root disk path=/ pool=local size=30MiB --project red; incus create tiny s --project red
		incus backup repo add offsite `+filepath.Join(h.state, "repository")+" --kit "+filepath.Join(h.state, "kit.txt"), "")
	h.awaitFirstBackups()
	h.sh("incus file push - s/red --project red </dev/null", "")
	inRoot := func(script string) { h.sh("cd "+h.rootOf("/red")+"; "+script, "") }
	const backUp = "incus backup create s --repo offsite --project red"

	inRoot("head -c 15M /dev/urandom >f; for n in $(seq 30); do ln f link$n; done; truncate -s 1G sparse; echo end >>sparse")
	h.sh(backUp+"; incus backup restore s --project red", "Restored")
	h.await("ls "+h.state+"/storage-pools/local/containers | wc -l", "^2$") // the old root volume is deleted

	inRoot("rm sparse link*; for n in $(seq 60); do cp --reflink=always f copy$n; done")
	h.sh(backUp, "")
	// written returns the MiB that the pool's device has received. The pool's usage would miss a peak.
	written := func() int {
		device := "$(findmnt -no SOURCE " + h.state + "/storage-pools/local | sed 's,/dev/,,')"
		sectors, err := strconv.Atoi(h.sh("sync -f "+h.state+"/storage-pools/local; awk '{print $7}' /sys/block/"+device+"/stat", ""))
		h.must(err)
		return sectors / 2048
	}
	for options, hint := range map[string]string{
		"":                           "incus config device override s root size=SIZE --project red, and repeat the command with --diskonly",
		"--as s2 -d root,size=5MiB":  "-d root,size=SIZE",
		"--as s2 -d root,size=30MiB": "-d root,size=SIZE",
	} {
		before := written()
		t.Log(h.sh("! incus backup restore s --project red "+options, "(?s)The backup of s2? needs more space.*"+hint+".*limits.disk"))
		mebibytes := written() - before
		t.Logf("%q has written %d MiB of 915", options, mebibytes)
		if mebibytes > 300 {
			t.Error("the restore was stopped late")
		}
	}

	inRoot("rm copy*; truncate -s 8000G lastlog")
	t.Log(h.sh("! "+backUp, `the longest is "/lastlog"`))
	h.sh("incus config device override s root size=190MiB --project red", "")
	inRoot("truncate -s 180G lastlog")
	ctx, interrupt := context.WithCancel(t.Context())
	endless := h.command(ctx, "incus", strings.Fields(backUp)[1:]...)
	endless.Cancel = func() error { return endless.Process.Signal(os.Interrupt) } // which cancels the backup
	h.must(h.launch(endless))
	defer func() {
		interrupt()
		_ = endless.Wait() // it has been interrupted
	}()
	isReading := fmt.Sprintf("pgrep -P %d -f '^restic .* backup '", h.daemon.PID())
	h.await(isReading, `^\d+$`)
	begun := time.Now()
	h.sh("incus backup create blue --repo offsite", "")
	t.Logf("the other project's backup has taken %v", time.Since(begun))
	h.sh(isReading+"; incus backup prune offsite", "")
	h.await(isReading, `^\d+$`)
}
