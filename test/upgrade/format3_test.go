package upgrade

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"incusd/internal/state"
	"incusd/internal/testenv/ownnet"
	"incusd/test/internal/binaries"
	"incusd/test/internal/releases"
	"incusd/test/internal/servers"
)

// storeFormat returns the format of a member's replicated state, as a backup records it.
func storeFormat(s *servers.Server) string {
	backup, err := s.Try(s.T.Context(), "admin", "cluster", "backup", "-")
	if found := regexp.MustCompile(`"magic":"incusd-state","format":(\d+)`).FindStringSubmatch(backup); found != nil {
		return found[1]
	}
	return fmt.Sprint("unknown: ", err)
}

// awaitNewestFormat waits until a member's replicated state has the format of this build.
func awaitNewestFormat(s *servers.Server) {
	s.T.Helper()
	servers.Await(s.T, fmt.Sprintf("^%d$", state.CommandVersion), func() string { return storeFormat(s) })
}

//test:long
func TestFormat3ClusterIsUpgradedWithMovesAndReplicas(t *testing.T) {
	servers.NeedContainers(t)
	servers.Need(t, "dnsmasq", "nft")
	if !ownnet.Inside() {
		t.Skip("the test has no network of its own")
	}
	t.Parallel()
	members := servers.New(t, releases.Build(t, releases.V030), 3)
	first, second, third := members[0], members[1], members[2]
	incus := func(line string) string { return first.Incus(strings.Fields(line)...) }
	expect := func(line, want string) {
		t.Helper()
		if got := incus(line); got != want {
			t.Errorf("%s: got %q, want %q", line, got, want)
		}
	}
	write := func(instance, word string) { first.Incus("exec", instance, "--", "sh", "-c", "echo "+word+" >>/log") }

	// a and b run throughout, and each is protected by a replica on the other's member. c is moved.
	servers.Form(members[:1])
	for _, line := range []string{
		"storage create local dir", "network create ov0 bridge.mode=overlay ipv4.address=10.8.0.1/24 ipv6.address=none",
		"profile device add default root disk path=/ pool=local", "profile device add default eth0 nic network=ov0",
		"profile set default boot.host_shutdown_timeout=1",
		"image import --alias tiny " + servers.Image(t, holdableShutdown+hostNameService),
	} {
		incus(line)
	}
	for _, s := range members[1:] {
		s.Start()
		s.Join(incus("cluster add -q " + s.Name))
	}
	first.Launch("tiny", "a", "--target", "m1", "-c", "replication.interval=1h", "-c", "replication.target=m2")
	first.Launch("tiny", "b", "--target", "m2", "-c", "replication.interval=1h", "-c", "replication.target=m1")
	first.Launch("tiny", "c", "--target", "m2")
	instances := []string{"a", "b", "c"}
	for _, name := range instances {
		write(name, "old")
		incus("snapshot create " + name + " old")
	}
	incus("replica sync a")
	incus("replica sync b")
	incus("config set a replication.failover=auto")
	incus("config set b replication.failover=auto")
	awaitProtected(first, "a", "b")
	const listAddresses, listProcesses = "list -c n4 -f csv", "list -c np -f csv ^[ab]$"
	addresses := servers.Await(t, `^(?:\w,10\.8\..*\n?){3}$`, func() string { return incus(listAddresses) })
	processes, before := incus(listProcesses), content(t, first)
	checkForward := forwardTo(first, "a", "b")

	// Rounds and moves work from the new build to the old one, and back.
	first.Restart(binaries.Dir)
	awaitProtected(first, "a", "b")
	checkForward(members...)
	checkACLsAreRefused(first)
	checkBackupsAreRefused(first)
	checkApplicationsAreRefused(first, second)
	for _, name := range instances {
		write(name, "mixed")
		second.Incus("snapshot", "create", name, "mixed")
	}
	incus("replica sync b")
	second.Incus("replica", "sync", "a")
	incus("move c --target m1 --stateless --refresh")
	write("c", "moved")
	// The old build has no call that checks several moves.
	if plan := incus("cluster evacuate m1 --dry-run --format yaml"); strings.Count(plan, "action: migrate") != 2 {
		t.Errorf("the plan for a and c is %s", plan)
	}
	second.Incus("move", "c", "--target", "m3", "--stateless", "--refresh")
	expect("list -c sL -f csv c", "RUNNING,m3")

	// The old build imports an archive of the new one. The new one stores nothing that the old one could not read.
	archive := filepath.Join(t.TempDir(), "d.tar.gz")
	incus("create tiny d --target m1 -c snapshots.schedule=@startup")
	incus("start d")
	incus("export d " + archive)
	incus("delete -f d")
	for _, s := range []*servers.Server{second, first} {
		said, err := s.Try(t.Context(), "import", archive)
		if err != nil || strings.Contains(said, "not all cluster members are upgraded") != (s == first) {
			t.Errorf("an import on %s says %q, %v", s.Name, said, err)
		}
		expect("list -c LS -f csv d", s.Name+",1")
		incus("delete d")
	}
	if said, err := first.Try(t.Context(), "storage", "create", "new", "dir"); err == nil ||
		!strings.Contains(said, "new dir --target MEMBER") {
		t.Errorf("a creation in one step says %q, %v", said, err)
	}
	requireFailoverKeysRefused(members, first)
	requireFailoverKeysRefused(members, second)
	if format := storeFormat(first); format != "3" {
		t.Errorf("the mixed cluster has the format %s", format)
	}

	// The old build may have damaged a replica. It is verified once the upgrade is complete.
	if said, err := first.Try(t.Context(), "replica", "verify", "a"); err == nil || !strings.Contains(said, "requires that all members") {
		t.Errorf("a verification in the mixed cluster says %q, %v", said, err)
	}
	damaged, _ := filepath.Glob(filepath.Join(second.Dir, "storage-pools/local/snapshots/round-replica-*/rootfs/log"))
	if len(damaged) == 0 || os.Truncate(damaged[len(damaged)-1], 0) != nil {
		t.Fatalf("cannot damage the replica in %q", damaged)
	}

	upgradeSourceOfMove(third, second, "c")
	requireFailoverKeysRefused(members, second)
	ownerOfC := upgradeTargetOfMove(third, second, "c")
	for _, s := range members {
		awaitNewestFormat(s)
		servers.Eventually(t, s.Name+" has everything", func() error { return same(before, s) })
	}
	servers.Await(t, `(?s)state: current.*verified_at: .*"/rootfs/log" has 0 bytes`, func() string {
		return strings.Join(strings.Fields(incus("replica show a")), " ")
	})
	servers.Await(t, `verified_at`, func() string { return incus("replica show b") })
	awaitProtected(first, "a", "b")
	checkForward(members...)
	expect(listProcesses, processes)
	for _, setting := range failoverSettings {
		incus("config set " + setting)
		key, value, _ := strings.Cut(setting, "=")
		if got := second.Incus("config", "get", key); got != value {
			t.Errorf("%s is %q after the upgrade, want %s", key, got, value)
		}
	}
	servers.Await(t, `failover_timeout: 40`, func() string { return incus("replica show a") })

	// The switchovers send only what has changed since the rounds of the mixed cluster.
	incus("replica promote a")
	incus("replica promote b")
	expect("list -c nsLS -f csv", "a,RUNNING,m2,2\nb,RUNNING,m1,2\nc,RUNNING,"+ownerOfC.Name+",2")
	awaitProtected(first, "a", "b")
	servers.Await(t, "^"+regexp.QuoteMeta(addresses)+"$", func() string { return incus(listAddresses) })
	checkForward(members...)
	for name, log := range map[string]string{"a": "old\nmixed", "b": "old\nmixed", "c": "old\nmixed\nmoved"} {
		expect("exec "+name+" -- cat /log", log)
		incus("snapshot restore " + name + " old")
		expect("exec "+name+" -- cat /log", "old")
	}
}
