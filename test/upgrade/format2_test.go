package upgrade

import (
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"incusd/internal/testenv/ownnet"
	"incusd/test/internal/binaries"
	"incusd/test/internal/releases"
	"incusd/test/internal/servers"
)

//test:long
func TestFormat2ClusterIsUpgradedUnderARunningContainer(t *testing.T) {
	servers.NeedContainers(t)
	servers.Need(t, "dnsmasq", "nft")
	if !ownnet.Inside() {
		t.Skip("the test has no network of its own")
	}
	t.Parallel()
	members := servers.New(t, releases.Build(t, releases.V020), 3)
	first, share := members[0], t.TempDir()
	incus := func(line string) string { return first.Incus(strings.Fields(line)...) }
	refused := func(line, want string) {
		t.Helper()
		if said, err := first.Try(t.Context(), strings.Fields(line)...); err == nil || !strings.Contains(said, want) {
			t.Errorf("%s: %s, want an error with %s", line, said, want)
		}
	}
	servers.Form(members[:1])
	for _, line := range []string{
		"storage create local dir", "storage volume create local v", "network create br0 ipv4.address=10.9.0.1/24 ipv6.address=none",
		"profile device add default root disk path=/ pool=local", "profile device add default eth0 nic nictype=bridged parent=br0",
		"image import --alias tiny " + servers.TinyImage(t),
		"project create t -c features.images=false -c restricted=true -c restricted.devices.disk=allow -c restricted.devices.disk.paths=" + share,
		"profile create web --project t", "create tiny shifted -s local --project t",
		"config device add shifted d disk path=/mnt shift=true --project t source=" + share,
	} {
		incus(line)
	}
	for _, s := range members[1:] {
		s.Start()
		s.Join(incus("cluster add -q " + s.Name))
	}
	first.Launch("tiny", "c", "--target", "m1", "-c", "limits.cpu=1", "-c", "limits.memory=64MiB", "-c", "volatile.nonsense=1")
	incus("storage volume attach local v c /v")
	first.Incus("exec", "c", "--", "sh", "-c", "echo kept >/v/f")
	running := servers.Await(t, `^\d+,10\.9\..*`, func() string { return incus("list -c p4 -f csv c") })
	first.Launch("tiny", "old", "--target", "m2", "--no-profiles", "-s", "local")
	first.Incus("exec", "old", "--", "sh", "-c", "echo kept >/marker")
	oldPID := incus("list -c p -f csv old")
	ownProfiles := `query -X PATCH -d {"profiles":["web"]} /1.0/images/` + incus("image list -c F -f csv") + "?project=t"
	const cloudInitID = "config get c volatile.cloud-init.instance-id"
	id := incus(cloudInitID)

	// While one member is older, all apply the old rules.
	first.Stop(syscall.SIGKILL)
	first.Bin = binaries.Dir
	first.Start()
	incus("config set c limits.memory=128MiB cloud-init.user-data=a")
	incus("config device add c z unix-char source=/dev/zero path=/dev/z")
	if incus(cloudInitID) != id || members[1].Incus("config", "show", "c") != incus("config show c") {
		t.Error("the members of a mixed cluster apply different rules")
	}
	refused(ownProfiles, "upgrade")
	refused("start shifted --project t", "restricted source path")

	// Instances of both builds are copied, rebuilt and deleted through both. An old member could not read a row with a new
	// field, and would delete an instance in a new phase.
	incus("copy old to-new --target m1")
	members[1].Incus("copy", "to-new", "to-old", "--target", "m3")
	for _, line := range []string{"copy old to-new --refresh", "copy to-new to-old --refresh", "start to-new to-old"} {
		incus(line)
	}
	members[2].Restart(members[2].Bin) // which reads its snapshot and log again
	for _, s := range members {
		if got := s.Incus("list", "-c", "ns", "-f", "csv", "to-") + s.Incus("file",
			"pull", "to-old/marker", "-"); got != "to-new,RUNNING\nto-old,RUNNINGkept" {
			t.Errorf("through %s: %q", s.Name, got)
		}
	}
	refused("config set to-new placement.group=a", "all members")
	if said, err := first.Try(t.Context(), "cluster", "evacuate", "m3", "--force"); err != nil ||
		!strings.Contains(said, "finish the upgrade") {
		t.Errorf("an evacuation says %q, %v", said, err)
	}
	if got := incus("list -c sL -f csv to-old"); got != "STOPPED,m3" {
		t.Errorf("after the evacuation: %s", got)
	}
	incus("cluster restore m3 --force")
	members[1].Incus("delete", "-f", "to-new")
	incus("delete -f to-old")

	// An upgraded member exports, serves a volume's files, and imports an instance. Whatever needs a new row is refused.
	archive, volumeArchive := filepath.Join(t.TempDir(), "instance.tar.gz"), filepath.Join(t.TempDir(), "volume.tar.gz")
	incus("create tiny exported --no-profiles -s local --target m1")
	incus("export exported " + archive)
	incus("storage volume export local v " + volumeArchive)
	incus("import " + archive + " imported")
	if got := members[1].Incus("list", "-c", "nL", "-f", "csv",
		"imported") + incus("storage volume file pull local v/f -"); got != "imported,m1kept" {
		t.Errorf("imported instance and volume file: %q", got)
	}
	for _, line := range []string{
		"snapshot create imported", "storage volume snapshot create local v", "storage volume copy local/v local/copy",
		"storage volume import local " + volumeArchive + " copy", "storage volume import local " + volumeArchive + " --target m2",
		"import " + archive + " elsewhere --target m2", "query -X POST -d {} /1.0/instances/imported/backups",
		"config set c replication.interval=1m", "profile set default replication.interval=1m",
		"create tiny r --target m1 -c replication.target=m2",
		"project set t restricted.replication.interval=5m",
	} {
		refused(line+" --verbose", "upgrade_unfinished")
	}
	refused("config set old replication.interval=1m", "replication.interval") // its owner does not know the key
	members[1].Incus("delete", "exported", "imported")
	for _, s := range members[:2] { // the old member ignores the field
		add := exec.CommandContext(t.Context(), filepath.Join(binaries.Dir, "incus"), "cluster", "add", "w", "--witness", "--verbose")
		add.Env = s.Env()
		if said, _ := add.CombinedOutput(); !strings.Contains(string(said), "upgrade_unfinished") ||
			incus("cluster list-tokens -f csv") != "" {
			t.Errorf("a witness through %s: %s", s.Name, said)
		}
	}

	for _, s := range members[1:] {
		s.Restart(binaries.Dir)
	}
	servers.Eventually(t, "the upgrade finishes", func() error {
		_, err := first.Try(t.Context(), strings.Fields(ownProfiles)...)
		return err
	})
	first.Restart(binaries.Dir)
	incus("config set c cloud-init.user-data=b")
	if incus(cloudInitID) == id {
		t.Error("the cloud-init ID is not renewed")
	}
	if now := incus("list -c p4 -f csv c"); now != running {
		t.Errorf("process and address were %s, and are %s", running, now)
	}
	if got := incus("list -c p -f csv old") + incus("exec old cat /marker"); got != oldPID+"kept" {
		t.Errorf("process and marker on the second member: %s, want %skept", got, oldPID)
	}
	incus("config device unset shifted d shift --project t")
	incus("restart -f c")
	if got := incus("exec c -- cat /v/f") + incus("image show tiny --project t"); !strings.HasPrefix(got, "kept") ||
		!strings.Contains(got, "- web") {
		t.Errorf("volume and image: %s", got)
	}

	// A container that the old build has created and started is replicated.
	incus("config set old replication.interval=1h replication.target=m3 boot.host_shutdown_timeout=1")
	incus("replica sync old")
	incus("replica promote old")
	if got := incus("list -c L -f csv old") + incus("exec old cat /marker"); got != "m3kept" {
		t.Errorf("location and marker after a switchover: %s", got)
	}
	if incus("cluster add -q w --witness") == "" {
		t.Error("there is no token for a witness")
	}
}
