package hosts

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"incusd/api"
	"incusd/client"
	"incusd/internal/state"
	"incusd/internal/testenv/poll"
	"incusd/test/internal/binaries"
	"incusd/test/internal/hookenv"
	"incusd/test/internal/servers"
)

const (
	newerVersion = "99.0.0"
	// shortTimeout is the --timeout of a rollout that is meant to pause.
	shortTimeout = "4s"
	// showPID prints the process of the container, which changes with each restart.
	showPID = "incus info c | grep '^PID: '"
)

// A rolloutLab is a cluster of five members with hooks. Its container c is healthy until it restarts.
type rolloutLab struct {
	*lab
	members []*host
}

func newRolloutLab(t *testing.T) *rolloutLab {
	servers.NeedContainers(t)
	servers.Need(t, "dpkg-deb", "nft")
	l := &rolloutLab{lab: newLab(t).withHooks()}
	l.env = []string{sharedCPUs}
	l.must(os.Chmod(l.dir, 0o711))
	for n := 1; n <= 5; n++ {
		l.members = append(l.members, l.host(fmt.Sprint("server", n), fmt.Sprint("192.0.2.10", n)))
	}
	one := l.members[0]
	one.sh("incus config set core.https_address=192.0.2.101; incus cluster enable server1; incus storage create local dir", "")
	for _, h := range l.members[1:] {
		h.joinLab(one)
	}
	one.awaitVoters()
	one.incus("image", "import", servers.TinyImage(t), "--alias", "tiny")
	t.Cleanup(func() {
		startAll(l.members...)
		one.await("incus list -f csv -c n | xargs -r incus delete --force && echo deleted", "deleted$")
	})
	one.sh(`incus launch tiny c -s local --target server5 -c healthcheck.interval=1s -c healthcheck.retries=1 \
			-c 'healthcheck.command=test -e /dev/healthy'
		incus exec c -- busybox touch /dev/healthy`, "")
	one.await("incus query /1.0/instances/c/state", `"healthy"`)
	return l
}

// TestRolloutsOfFiveMembers uses one cluster for all its parts, which depend on their order.
//
//test:long
func TestRolloutsOfFiveMembers(t *testing.T) {
	l := newRolloutLab(t)
	current, newer := l.realPackage(""), l.realPackage(newerVersion)
	l.requireRefusals(newer)
	l.requireUpgradeAndRollback(current, newer)
	l.requireStopAfterBrokenDaemon()
	l.requireStopsDuringReboot()
}

// realPackage builds a package of this tree; without a version, of the programs that the lab has started.
func (l *lab) realPackage(version string) string {
	l.t.Helper()
	file, err := hookenv.Package(l.t.TempDir(), binaries.Dir, version)
	l.must(err)
	return file
}

// brokenPackage builds a package whose daemon exits at once.
func (l *lab) brokenPackage(name, architecture string) string {
	l.t.Helper()
	const script = `umask 022; mkdir -p root/DEBIAN root/usr/bin; echo "$0" >root/DEBIAN/control
		printf '#!/bin/sh\nexit 1\n' >root/usr/bin/incusd; dpkg-deb -Zgzip --build root broken.deb`
	control := fmt.Sprintf("Package: %s\nVersion: 99.0.1\nArchitecture: %s\nStore-Format: %d\nMaintainer: test\nDescription: test",
		name, architecture, state.CommandVersion)
	dir := l.t.TempDir()
	servers.Must(l.t, dir, nil, "sh", "-ec", script, control)
	return filepath.Join(dir, "broken.deb")
}

func (l *rolloutLab) architecture() string { return l.members[0].sh("dpkg --print-architecture", "") }

// requireRefusals requires that bad input starts no rollout, and leaves no file.
func (l *rolloutLab) requireRefusals(intact string) {
	one := l.members[0]
	refuses := func(pattern string, args ...string) {
		l.t.Helper()
		got := one.refused("", slices.Concat([]string{"cluster"}, args, []string{"--force"})...)
		if !regexp.MustCompile(pattern).MatchString(got) {
			l.t.Errorf("incus cluster %s says %q, want %s", args, got, pattern)
		}
	}
	truncated := filepath.Join(l.dir, "truncated.deb")
	one.sh("head -c -1000 "+intact+" >"+truncated, "")
	refuses("it is truncated", "upgrade", truncated)
	refuses(`The package is "hello", and not incusd`, "upgrade", l.brokenPackage("hello", l.architecture()))
	refuses("no package is for its architecture "+l.architecture(), "upgrade", l.brokenPackage("incusd", "m68k"))

	// The hooks are those of the leader, whose turn would be the last.
	for hook, args := range map[string][]string{"upgrade": {"upgrade", intact}, "reboot": {"reboot"}} {
		file := filepath.Join(one.hooks.HookDir(), hook)
		l.must(os.Chmod(file, 0o757))
		refuses("On server1, /etc/incusd/hooks/"+hook+" is writable by other users", args...)
		l.must(os.Chmod(file, 0o755))
	}
	one.sh("! incus cluster rollout show", "There has been no rollout")
	l.requireUntouched(l.members)
	l.requireNoPackages()
}

// requireUntouched requires that members are online, and that their hooks have made no further request.
func (l *rolloutLab) requireUntouched(members []*host) {
	l.t.Helper()
	for _, h := range members {
		if h.hooks.Requested(hookenv.Reboot) || h.hooks.Requested(hookenv.Restart) {
			l.t.Errorf("a hook of %s has run", h.name)
		}
		h.await("incus cluster list -f csv -c ns", h.name+",ONLINE")
	}
}

func (l *rolloutLab) requireNoPackages() {
	l.t.Helper()
	for _, h := range l.members {
		h.await(`find "$INCUS_DIR" -name '*.deb'`, "^$")
	}
}

// requireVersion requires that members run a version of the daemon.
func (l *rolloutLab) requireVersion(version string, members []*host) {
	l.t.Helper()
	for _, h := range members {
		if got := h.version(); got != version {
			l.t.Errorf("%s runs version %s, want %s", h.name, got, version)
		}
	}
}

// version returns the version of the daemon's process, whatever has replaced its file.
func (h *host) version() string {
	h.t.Helper()
	return h.sh(fmt.Sprintf("/proc/%d/exe --version | sed -n 's/^Build: //p'", h.daemon.PID()), ".")
}

// upgrade installs a package on all members, through one of them.
func (l *rolloutLab) upgrade(version string, args ...string) {
	l.t.Helper()
	stop := serveHooks(l.members...)
	command := l.members[1].inBackground(append([]string{"cluster", "upgrade", "--force", "--settle", "0"}, args...)...)
	command.succeeds("Installed version " + regexp.QuoteMeta(version) + " on 5 members")
	stop()
	if strings.Contains(command.output(), "no quorum") {
		l.t.Error("the command takes the restart of its member for a loss of the quorum")
	}
	l.requireVersion(version, l.members)
	l.requireNoPackages()
}

func (l *rolloutLab) requireUpgradeAndRollback(current, newer string) {
	one := l.members[0]
	pid, version := one.sh(showPID, ""), one.version()
	stopWriters := l.startWriters(4)
	l.upgrade(newerVersion, newer, "--hold")
	one.sh("incus cluster rollout show", "(?s)Status: finished.*Store format: held")
	one.sh("incus cluster rollout show | grep -c 'hook upgrade: exit status 0'", "^5$")
	l.upgrade(version, current)
	acknowledged := stopWriters()

	if r := one.rollout(); r.Held {
		l.t.Error("the store format is held after the rollback")
	}
	one.sh(showPID, "^"+pid+"$")
	for _, h := range l.members {
		stored := strings.Fields(h.incus("profile", "list", "-f", "csv", "-c", "n"))
		if lost := slices.DeleteFunc(slices.Clone(acknowledged), func(name string) bool { return slices.Contains(stored, name) }); len(lost) > 0 {
			l.t.Errorf("%s lacks the acknowledged profiles %v", h.name, lost)
		}
	}
	l.t.Logf("%d writes were acknowledged", len(acknowledged))
}

// startWriters starts clients that create profiles through one member after the other. stop returns the acknowledged names.
func (l *rolloutLab) startWriters(count int) (stop func() []string) {
	const pace = 100 * time.Millisecond
	var clients []*client.Client
	for _, h := range l.members {
		c := client.Unix(filepath.Join(h.state, "unix.socket"), client.Options{})
		l.t.Cleanup(func() { c.Close() })
		clients = append(clients, c)
	}
	ctx, cancel := context.WithCancel(l.t.Context())
	var writers sync.WaitGroup
	l.t.Cleanup(writers.Wait)
	acknowledged := make([][]string, count)
	for w := range count {
		writers.Go(func() {
			for n := 0; ctx.Err() == nil; n++ {
				name := fmt.Sprintf("w%d-%d", w, n)
				if _, err := clients[(w+n)%len(clients)].Query(ctx, http.MethodPost, "/1.0/profiles", map[string]string{"name": name}, ""); err == nil {
					acknowledged[w] = append(acknowledged[w], name)
				}
				time.Sleep(pace)
			}
		})
	}
	return func() []string {
		cancel()
		writers.Wait()
		if slices.ContainsFunc(acknowledged, func(names []string) bool { return len(names) == 0 }) {
			l.t.Error("a writer has never succeeded")
		}
		return slices.Concat(acknowledged...)
	}
}

// rollout omits the warning about a stale answer, which an election causes.
func (h *host) rollout() (r api.Rollout) {
	h.t.Helper()
	h.must(json.Unmarshal([]byte(h.await("incus cluster rollout show --format json 2>/dev/null", `^\{`)), &r))
	return r
}

// begin starts a rollout with shortTimeout. It returns the first member, the others, and the one among them that has its turn last.
func (l *rolloutLab) begin(args ...string) (first *host, others []*host, last *host) {
	l.t.Helper()
	one := l.members[0]
	previous := one.rollout().ID
	command := one.inBackground(append(args, "--force", "--settle", "0", "--timeout", shortTimeout)...)
	var r api.Rollout
	poll.Require(l.t, rolloutTimeout, "the rollout starts", poll.True(func() bool {
		hasExited := command.hasExited()
		r = one.rollout()
		return r.ID != previous || hasExited
	}))
	if r.ID == previous {
		l.t.Fatal("the rollout has not started")
	}
	for _, turn := range r.Members {
		others = append(others, l.members[slices.IndexFunc(l.members, func(h *host) bool { return h.name == turn.Name })])
	}
	return others[0], others[1:], others[len(others)-1]
}

// resumeUntil waits for a condition. Until then it resumes the rollout, because on a busy host any step may exceed shortTimeout.
func (h *host) resumeUntil(what string, condition func(api.Rollout) bool) {
	h.t.Helper()
	poll.Require(h.t, 3*waitTimeout, what, func() error {
		r := h.rollout()
		if condition(r) {
			return nil
		}
		if r.Status == api.RolloutPaused {
			h.t.Logf("resuming after: %s", r.Reason)
			_, _ = h.try("incus cluster rollout resume") // repeated while it is paused
		}
		return fmt.Errorf("the rollout is %+v", r)
	})
}

// requirePause requires that the rollout pauses for a reason, and that the command and the doctor say so.
func (h *host) requirePause(reason string) {
	h.t.Helper()
	h.resumeUntil("the rollout pauses: "+reason, func(r api.Rollout) bool {
		return r.Status == api.RolloutPaused && regexp.MustCompile(reason).MatchString(r.Reason)
	})
	h.t.Log(h.sh("! incus cluster rollout wait", "(?s)The rollout is paused.*"+reason+".*incus cluster rollout"))
	h.await("incus cluster doctor", reason)
}

func (h *host) cancelRollout() {
	h.t.Helper()
	h.incus("cluster", "rollout", "cancel")
	h.await("incus cluster rollout show", "Status: canceled")
}

func (l *rolloutLab) requireStopAfterBrokenDaemon() {
	version := l.members[0].version()
	first, others, via := l.begin("cluster", "upgrade", l.brokenPackage("incusd", l.architecture()))
	via.resumeUntil(first.name+" installs the package", func(api.Rollout) bool { return first.hooks.Requested(hookenv.Restart) })
	first.stop()
	first.spawn()
	if first.daemon.Status() == nil {
		l.t.Fatal("the broken daemon has exited cleanly")
	}
	via.requirePause("The daemon of " + first.name + " has not started with version 99.0.1")
	l.requireUntouched(others)
	l.requireVersion(version, others)

	// The hint's repair: the former package on that host, and the end of the rollout.
	first.signal(syscall.SIGKILL)
	first.sh("cp --remove-destination "+binaries.Dir+"/incusd "+first.hooks.Program(), "")
	first.start()
	via.cancelRollout()
	via.sh("incus cluster rollout show; incus cluster rollout finish", "(?s)Store format: held.*no longer held")
	l.requireUntouched(l.members)
	l.requireNoPackages()
}

// requireStopsDuringReboot lets the first host stay off. After its return, the container is unhealthy, because it has moved.
func (l *rolloutLab) requireStopsDuringReboot() {
	one := l.members[0]
	home := one.sh(`incus cluster reboot --dry-run | awk 'NR == 1 { print $2 }'`, "^server")
	if one.sh("incus list c -f csv -c L", "") != home {
		one.sh("incus move c --stateless --refresh --target "+home+"; incus exec c -- busybox touch /dev/healthy", "")
	}
	one.await("incus query /1.0/instances/c/state", `"healthy"`)

	first, others, via := l.begin("cluster", "reboot")
	if first.name != home {
		l.t.Fatalf("the rollout begins with %s, and its plan with %s", first.name, home)
	}
	via.resumeUntil(first.name+" reboots", func(api.Rollout) bool { return first.hooks.Requested(hookenv.Reboot) })
	first.shutDown()
	via.requirePause(first.name + " has not returned from its reboot")
	via.sh("incus list c -f csv -c sL | grep -v "+first.name, "^RUNNING,server")
	l.requireUntouched(others)

	l.must(first.boot())
	via.requirePause("c on " + first.name + " is not healthy")
	l.requireUntouched(l.members)
	via.cancelRollout()
	l.requireUntouched(l.members)
}
