package hosts

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"syscall"
	"testing"

	"incusd/internal/testenv/powerloss"
	"incusd/test/internal/servers"
)

func TestFailedPoolIsReportedAndItsContainersCanBeStopped(t *testing.T) {
	servers.NeedContainers(t)
	servers.Need(t, "busybox", "mkfs.btrfs")
	t.Parallel()
	l := newLab(t)
	l.must(os.Chmod(l.dir, 0o711))
	// The dir pool is on the disk. The btrfs pool is in a loop file on it, and stays mounted when the disk fails.
	disk, files := powerloss.New(t), filepath.Join(l.dir, "files")
	h := l.host("server1", "192.0.2.101")
	attach := fmt.Sprintf("mkdir -p %[1]s/files %[1]s/disks %[2]s %[3]s/disks; mount --bind %[1]s/files %[2]s; mount --bind %[1]s/disks %[3]s/disks",
		disk.Dir, files, h.state)
	// Removing a mount point also detaches the copies of its mount in the namespaces of other tests.
	detach := fmt.Sprintf("for at in %s %[2]s/disks %[2]s/storage-pools/loop; do umount --lazy $at; rmdir $at; done", files, h.state)
	servers.Must(t, l.dir, nil, "sh", "-ec", attach)
	t.Cleanup(func() {
		_, _ = h.try("incus stop --all --force")
		for _, path := range []string{files, h.state + "/storage-pools/loop", h.state + "/disks"} {
			_ = syscall.Unmount(path, syscall.MNT_DETACH)
		}
	})
	h.sh(`incus image import --alias tiny `+servers.TinyImage(t)+`
		incus storage create files dir source=`+files+`; incus storage create loop btrfs size=200MiB
		incus launch tiny a --storage files; incus launch tiny b --storage loop; sync -f `+files, "")
	const statuses = "incus storage list -f csv -c ns | xargs"

	disk.Cut()
	h.await(statuses, "^files,UNAVAILABLE loop,UNAVAILABLE$")
	h.await("incus warning list -f csv | grep -c 'Storage pool unavailable'", "^2$")
	h.sh("incus cluster doctor 2>&1 || true", `(?s)ERROR.*pool_failed.*files.*ERROR.*pool_failed.*loop`)
	h.sh("incus list -f csv -c nsD | xargs", "^a,RUNNING,.* b,RUNNING,")
	h.sh("incus stop --force b; ! incus delete b", "was not deleted, because its storage pool is unavailable")

	h.stop()
	h.start()
	h.sh("incus stop --force a; incus list -f csv -c ns | xargs", "^a,STOPPED b,STOPPED$")
	h.sh("! incus delete a", "was not deleted, because its storage pool is unavailable")
	h.sh(statuses, "^files,UNAVAILABLE loop,UNAVAILABLE$")

	servers.Must(t, l.dir, nil, "sh", "-ec", detach)
	l.eventually("the disk works", func() error { // not while a probe or the loop device still uses it
		disk.Unmount()
		l.must(errors.Join(os.Remove(disk.Dir), os.Mkdir(disk.Dir, 0o700)))
		disk.Mount()
		return os.WriteFile(filepath.Join(disk.Dir, "test"), nil, 0o600)
	})
	servers.Must(t, l.dir, nil, "sh", "-ec", attach)
	h.await(statuses, "^files,CREATED loop,CREATED$")
	h.sh("incus start a b; incus delete --force a b; incus storage delete loop; incus storage delete files", "")
}

func TestLeaderReportsAFailedDiskThatAlsoHasItsDatabase(t *testing.T) {
	t.Parallel()
	l := newLab(t)
	l.env = []string{sharedCPUs}
	disk, state := powerloss.New(t), filepath.Join(l.dir, "server1")
	l.must(os.Mkdir(state, 0o711))
	l.must(syscall.Mount(disk.Dir, state, "", syscall.MS_BIND, ""))
	t.Cleanup(func() { l.must(syscall.Unmount(state, syscall.MNT_DETACH)) })
	one, two, three := l.host("server1", "192.0.2.101"), l.host("server2", "192.0.2.102"), l.host("server3", "192.0.2.103")
	one.sh("incus config set core.https_address=192.0.2.101; incus cluster enable server1; incus storage create local dir", "")
	for _, h := range []*host{two, three} {
		token := one.sh("incus cluster add -q "+h.name, "")
		h.feed(fmt.Sprintf("cluster: {enabled: true, server_address: %s, cluster_token: %q}", h.address, token), "admin", "init", "--preseed")
	}
	two.awaitVoters()
	one.await("incus admin cluster transfer-leader server1 || true; incus cluster list -f csv -c nr", "(?m)^server1,.*database-leader")

	disk.Cut()
	_, _ = two.try("incus config set user.x=1") // the log fails before the next probe
	two.await("incus cluster doctor 2>&1 || true", `pool_failed: A disk has failed on server1: The storage pool "local"`)
	one.kill()
}
