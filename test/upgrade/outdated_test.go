package upgrade

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"incusd/test/internal/binaries"
	"incusd/test/internal/releases"
	"incusd/test/internal/servers"
)

// advice is the hint of every refusal of an old release.
const advice = `stop incusd on all members, and upgrade them together; or upgrade all of them to 0\.5\.0 first`

// awaitRefusal waits until a command fails with a message that matches.
func awaitRefusal(s *servers.Server, pattern string, args ...string) {
	s.T.Helper()
	servers.Await(s.T, `(?s)^failed: .*`+pattern, func() string {
		said, err := s.Try(s.T.Context(), args...)
		if err != nil {
			return "failed: " + said
		}
		return said
	})
}

// joinArgs returns the command by which s joins with a token.
func joinArgs(s *servers.Server, token string) []string {
	file := filepath.Join(s.T.TempDir(), "join.yaml")
	text := fmt.Sprintf("cluster: {enabled: true, server_address: %q, cluster_token: %q}", s.Address, token)
	if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
		s.T.Fatal(err)
	}
	return []string{"admin", "init", "--preseed", file}
}

//test:long
func TestOlderPeersAreRefusedWithoutDamage(t *testing.T) {
	t.Parallel()
	for format, commit := range map[string]string{"1": releases.V010, "4": releases.V040} {
		t.Run("format "+format, func(t *testing.T) { refuseOlderPeers(t, releases.Build(t, commit), format) })
	}
}

// refuseOlderPeers upgrades a minority and then a majority of an old cluster, and lets both go back.
func refuseOlderPeers(t *testing.T, old, format string) {
	all := servers.New(t, old, 4)
	members, spare := all[:3], all[3]
	servers.Form(members)
	fill(members)
	before := content(t, members[0])

	members[0].Stop(syscall.SIGTERM)
	spawn(members[0], binaries.Dir)
	awaitRefusal(members[0], "has format "+format+".*older release: m2, m3.*"+advice, "profile", "list")
	members[1].Incus("config", "set", "user.meanwhile=written")

	members[1].Stop(syscall.SIGTERM)
	spawn(members[1], binaries.Dir)
	servers.Await(t, "^"+format+"$", func() string { return storeFormat(members[0]) }) // the two have a quorum
	awaitRefusal(members[0], "older release: m3.*"+advice, "profile", "create", "refused")
	awaitRefusal(members[0], advice, "config", "set", "user.refused=1")
	awaitRefusal(members[0], advice, "cluster", "remove", "m3")
	awaitRefusal(members[0], "older release: m3", "admin", "waitready", "--timeout", "1")

	stopAll(members[:2], syscall.SIGTERM)
	startAll(members[:2], old)
	for _, s := range members {
		servers.Eventually(t, s.Name+" has everything", func() error { return same(before, s) })
	}
	if got := members[0].Incus("config", "get", "user.meanwhile"); got != "written" {
		t.Errorf("the write of the old majority is %q", got)
	}

	// A new server does not join the old cluster, and an old one does not join the new cluster. Neither uses its token up.
	spare.Bin = binaries.Dir
	spare.Start()
	token := members[0].Incus("cluster", "add", "-q", spare.Name)
	awaitRefusal(spare, "can join only a cluster.*"+advice, joinArgs(spare, token)...)
	stopAll(members, syscall.SIGTERM)
	startAll(members, binaries.Dir)
	awaitNewestFormat(members[0])
	if format != "1" { // the first release reads a preseed only from its standard input
		older := servers.New(t, old, 1)[0]
		older.Start()
		awaitRefusal(older, "requires version", joinArgs(older, token)...)
	}
	spare.Join(token)
}

//test:long
func TestLostMemberDoesNotHoldUpAnUpgrade(t *testing.T) {
	t.Parallel()
	members := servers.New(t, releases.Build(t, releases.V030), 3)
	first, lost := members[0], members[1]
	servers.Form(members)
	fill(members)
	stopAll(members, syscall.SIGKILL)
	spawn(first, binaries.Dir)
	spawn(members[2], binaries.Dir)
	awaitRefusal(first, "do not answer: m2.*upgrade incusd on m2, and start it.*incus cluster remove --force m2", "list")
	if said, err := first.Try(t.Context(), "cluster", "list"); err != nil || !strings.Contains(said, "services start only when") {
		t.Errorf("the list of members does not explain the wait: %v\n%s", err, said)
	}
	first.Incus("cluster", "remove", "--force", "--yes", "m2")
	awaitNewestFormat(first)
	first.Incus("storage", "volume", "create", "local", "later", "--target", "m3")

	// The store of the lost member is never raised. It rejoins with its volume all the same.
	spawn(lost, binaries.Dir)
	awaitRefusal(lost, "starts no services.*incus cluster replace m2", "list")
	lost.Join(first.Incus("cluster", "replace", "-q", "m2"))
	lost.Incus("admin", "recover", "--yes")
	if got := first.Incus("storage", "volume", "list", "local", "-c", "nL", "-f", "csv"); got != "later,m3\nphotos,m2" {
		t.Errorf("the volumes are %q", got)
	}
}

//test:long
func TestUpgradeMayPassThroughTheLastRelease(t *testing.T) {
	t.Parallel()
	members, last := servers.New(t, releases.Build(t, releases.V040), 3), releases.Build(t, releases.V050)
	servers.Form(members)
	fill(members)
	before := content(t, members[0])
	members[0].Restart(last)
	members[1].Restart(last)

	// The last member skips that release, and meets a store that still has format 4.
	members[2].Restart(binaries.Dir)
	for _, s := range members {
		servers.Await(t, "^5$", func() string { return storeFormat(s) })
	}
	members[2].Incus("storage", "volume", "create", "local", "mixed", "--target", "m3")
	members[0].Incus("storage", "volume", "delete", "local", "mixed")
	members[0].Restart(binaries.Dir)
	members[1].Restart(binaries.Dir)
	for _, s := range members {
		awaitNewestFormat(s)
		servers.Eventually(t, s.Name+" has everything", func() error { return same(before, s) })
	}
}
