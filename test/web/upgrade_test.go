package web

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"

	"incusd/internal/state"
	"incusd/test/internal/hookenv"
	"incusd/test/internal/servers"
)

// The page cannot start an upgrade. The new version is this build under another number, so the store's format stays the same.
//
//test:long
func TestRollingUpgradeIsFollowedAndFinished(t *testing.T) {
	servers.Need(t, "dpkg-deb")
	all := newCluster(t, 3, 3)
	s := all[0]
	var hosts []*hookenv.Env
	for _, member := range all {
		host := newHost(member)
		must(t, host.SetHook("upgrade", "true")) // the test replaces the program
		member.Stop(syscall.SIGTERM)
		startOn(host, member)
		hosts = append(hosts, host)
	}
	awaitThreeOnline(s)
	newer, version := renumberedDaemon(s)
	b := administrator(s)
	b.follow("members")

	servers.Background(t, s.Env(), filepath.Join(s.Bin, "incus"),
		"cluster", "upgrade", emptyPackage(t, version), "--hold", "--force", "--settle", "0")
	b.sees(".rollout", "(?s)Rolling upgrade to "+regexp.QuoteMeta(version)+`\s+Running.*Store format\s+Held`)
	b.isDisabled("Finish the upgrade", "has not ended yet")
	for done := range all {
		name := b.sees(".rollout", fmt.Sprintf(`(?s)Now\s+(m\d): the hook upgrade has ended.*%d of 3 members done`, done))
		n := slices.IndexFunc(all, func(member *servers.Server) bool { return member.Name == name })
		all[n].Stop(syscall.SIGTERM)
		if all[n] == s {
			b.sees("#summary", "Not connected")
		}
		must(t, os.Remove(hosts[n].Program()))
		must(t, os.Link(newer, hosts[n].Program()))
		startOn(hosts[n], all[n])
	}
	b.sees(".rollout", `(?s)Finished.*Store format\s+Held.*3 of 3 members done`)
	prints(s, "Store format: held", "cluster rollout show")

	b.follow("")
	b.sees(".problem:has([aria-label^=Finish])", "An upgrade holds the store")
	b.act("Finish the upgrade", "(?s)a downgrade needs.*incus cluster rollout finish")
	b.sees(".problems:not(:has([aria-label^=Finish]))", "Checked")
	b.follow("members")
	b.sees(".rollout:not(:has([aria-label^=Finish]))", "Finished")
	if shown := s.Incus("cluster", "rollout", "show"); strings.Contains(shown, "Store format: held") {
		t.Errorf("the format is still held:\n%s", shown)
	}
}

// newHost returns a mount namespace for startOn.
func newHost(s *servers.Server) *hookenv.Env {
	host, err := hookenv.New(s.Dir, filepath.Join(s.Bin, "incusd"))
	must(s.T, err)
	s.T.Cleanup(host.PowerOff)
	return host
}

// renumberedDaemon copies the daemon, and changes the first digit of its version to 9. That saves a second build.
func renumberedDaemon(s *servers.Server) (path, version string) {
	versionOf := func(daemon string) string {
		_, build, _ := strings.Cut(servers.Must(s.T, "", nil, daemon, "--version"), "Build: ")
		return build
	}
	original := filepath.Join(s.Bin, "incusd")
	release, _, _ := strings.Cut(versionOf(original), "+")
	program, err := os.ReadFile(original)
	must(s.T, err)
	path = s.Dir + ".newer"
	must(s.T, os.WriteFile(path, bytes.ReplaceAll(program, []byte(release), []byte("9"+release[1:])), 0o755))
	return path, versionOf(path)
}

// emptyPackage builds a package of incusd without files.
func emptyPackage(t *testing.T, version string) string {
	const control = "Package: incusd\nVersion: %s\nStore-Format: %d\nMaintainer: test\nDescription: test"
	const script = `umask 022; mkdir -p root/DEBIAN
		printf '%s\nArchitecture: %s\n' "$0" "$(dpkg --print-architecture)" >root/DEBIAN/control
		dpkg-deb -Zgzip --build root incusd.deb`
	dir := t.TempDir()
	servers.Must(t, dir, nil, "sh", "-ec", script, fmt.Sprintf(control, version, state.CommandVersion))
	return filepath.Join(dir, "incusd.deb")
}
