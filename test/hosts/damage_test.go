package hosts

import (
	"bytes"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	"incusd/internal/host/storage/delta"
	"incusd/test/internal/servers"
)

func TestMoveKeepsTheReplicaOfASilentlyDamagedFile(t *testing.T) {
	servers.Need(t, "mkfs.ext4")
	one, two := twoMembers(t)
	disk, image := filepath.Join(one.dir, "disk"), filepath.Join(one.dir, "disk.img")
	const mount = `mkdir "$1"; mkfs.ext4 -q "$2" 128M; mount -o loop "$2" "$1"; mkdir "$1/pool"`
	if said, err := exec.Command("sh", "-ec", mount, "sh", disk, image).CombinedOutput(); err != nil {
		t.Skipf("no loop device: %v: %s", err, said)
	}
	t.Cleanup(func() { _ = syscall.Unmount(disk, syscall.MNT_DETACH) })
	one.sh(`incus storage create worn dir source=`+disk+`/pool --target server1; incus storage create worn dir --target server2
		incus storage create worn dir; incus launch tiny db --storage worn --target server1 -c boot.host_shutdown_timeout=1
		echo intact-rows | incus file push - db/rows`, "")
	rows, err := filepath.Glob(disk + "/pool/containers/*/rootfs/rows")
	if len(rows) != 1 {
		t.Fatalf("the pool has the files %q: %v", rows, err)
	}
	one.eventually("the file is too old for the next round to read it again", func() error {
		var status syscall.Stat_t
		one.must(syscall.Stat(rows[0], &status))
		if age := time.Since(time.Unix(status.Ctim.Unix())); age <= delta.StampMargin {
			return fmt.Errorf("it was changed %v ago", age)
		}
		return nil
	})
	one.sh("incus config set db replication.interval=1h; incus replica sync db", "")

	one.sh("sync --file-system "+disk, "")
	content, err := os.ReadFile(image)
	one.must(err)
	one.sh(fmt.Sprintf(`printf broken | dd of=%s bs=1 seek=%d conv=notrunc
		find %s -name rows -exec dd if={} iflag=nocache count=0 ';'`, image, bytes.Index(content, []byte("intact-rows")), disk), "")
	one.sh("incus file pull db/rows -", "^broken-rows$")

	one.failsWith("incus replica promote db", `(?s)no program has changed them.*/rootfs/rows.*incus replica verify db`)
	one.sh("incus list db -f csv -c sL", "^RUNNING,server1$")
	one.sh("incus replica verify db; incus replica promote db", "")
	two.sh("incus replica diverged recover db kept >&2; incus file pull kept/rows -", "^intact-rows$")
}
