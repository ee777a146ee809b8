package upgrade

import (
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

	stopAll(members, syscall.SIGKILL)
	startAll(members, binaries.Dir)
	awaitNewestFormat(first)
	incus(ownProfiles)
	incus("config set c limits.memory=128MiB")
	incus("config device add c z unix-char source=/dev/zero path=/dev/z")
	refused("start shifted --project t", "restricted source path")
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
