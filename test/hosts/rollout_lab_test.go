package hosts

import (
	"cmp"
	"context"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"time"

	"incusd/internal/testenv/poll"
	"incusd/test/internal/binaries"
	"incusd/test/internal/hookenv"
	"incusd/test/internal/servers"
)

const (
	// hookPoll is how often the lab checks for the requests of hooks.
	hookPoll = 50 * time.Millisecond
	// rolloutTimeout limits the wait for a part of a rollout, which may move twenty containers on a busy host.
	rolloutTimeout = 10 * time.Minute
)

// withHooks gives each host that the lab adds from now on the hooks reboot and upgrade, and a boot ID of its own; see host.hooks.
func (l *lab) withHooks() *lab {
	servers.Need(l.t, "unshare", "nsenter")
	l.hasHooks = true
	return l
}

func (h *host) installHooks() {
	h.t.Helper()
	var err error
	h.hooks, err = hookenv.New(h.state, filepath.Join(binaries.Dir, "incusd"))
	h.must(err)
	h.t.Cleanup(h.hooks.PowerOff)
}

// daemonCommand returns the command line of the host's daemon.
func (h *host) daemonCommand() []string {
	if h.hooks != nil {
		return h.hooks.Enter(h.hooks.Program(), "--verbose")
	}
	return []string{cmp.Or(h.program, filepath.Join(binaries.Dir, "incusd")), "--verbose"}
}

// discardNetworks removes the rules and the interfaces that a daemon has created.
const discardNetworks = `nft flush ruleset
	ip -br link | cut -d' ' -f1 | cut -d@ -f1 | grep -vx -e lo -e eth0 -e eth1 -e lan | xargs -rn1 ip link delete || true`

// shutDown is the first half of a reboot: it stops the daemon and its containers, and discards the kernel state of their network.
func (h *host) shutDown() {
	if output, err := h.try("incusd shutdown; " + discardNetworks); err != nil {
		h.t.Errorf("shut %s down: %v: %s", h.name, err, output)
	}
	h.stop()
}

// boot is the second half of a reboot. It does not wait for the daemon.
func (h *host) boot() error {
	if err := h.hooks.Boot(); err != nil {
		return err
	}
	return h.trySpawn()
}

// bootAfterPowerCut is powerOn for a host with hooks. The daemon finds a new boot ID, and none of its processes and interfaces.
func (h *host) bootAfterPowerCut() {
	h.t.Helper()
	h.end()
	h.sh(discardNetworks, "")
	h.must(h.hooks.Boot())
	h.start()
}

// serveHooks reboots the hosts and restarts their daemons in the background, as their hooks request. Until stop has returned, the
// test may run commands on the hosts, but must not start or stop their daemons.
func serveHooks(hosts ...*host) (stop func()) {
	t := hosts[0].t
	ctx, cancel := context.WithCancel(t.Context())
	var serving sync.WaitGroup
	for _, h := range hosts {
		serving.Go(func() {
			for ; ctx.Err() == nil; time.Sleep(hookPoll) {
				if err := h.serveRequest(); err != nil {
					t.Errorf("%s: %v", h.name, err)
				}
			}
		})
	}
	stop = func() {
		cancel()
		serving.Wait()
	}
	t.Cleanup(stop)
	return stop
}

func (h *host) serveRequest() error {
	switch {
	case h.hooks.Requested(hookenv.Reboot):
		h.shutDown()
		if h.whileRebooting != nil {
			h.whileRebooting(h)
		}
		return h.boot()
	case h.hooks.Requested(hookenv.Restart):
		h.stop()
		return h.trySpawn()
	}
	return nil
}

// A follower is a command line that follows a rollout in the background.
type follower struct {
	*host
	log    string
	exited chan struct{}
	status error // valid once exited is closed
}

func (h *host) inBackground(args ...string) *follower {
	h.t.Helper()
	log, err := os.CreateTemp(h.dir, "follower")
	h.must(err)
	defer log.Close()
	f := &follower{host: h, log: log.Name(), exited: make(chan struct{})}
	cmd := h.command(h.t.Context(), "incus", args...)
	cmd.Stdout, cmd.Stderr = log, log
	h.must(h.launch(cmd))
	go func() {
		defer close(f.exited)
		f.status = cmd.Wait()
	}()
	h.t.Cleanup(func() {
		<-f.exited // it is killed with the test's context
		h.t.Logf("%s# incus %s\n%s", h.name, strings.Join(args, " "), f.output())
	})
	return f
}

func (f *follower) output() string {
	text, _ := os.ReadFile(f.log) // the lab has created it
	return strings.TrimSpace(string(text))
}

func (f *follower) hasExited() bool {
	select {
	case <-f.exited:
		return true
	default:
		return false
	}
}

// awaitRequest waits until a hook of a host makes a request. The command must still be running then.
func (f *follower) awaitRequest(h *host, request string) {
	f.t.Helper()
	poll.Require(f.t, rolloutTimeout, h.name+" requests a "+request, poll.True(func() bool {
		return f.hasExited() || h.hooks.Requested(request)
	}))
	if f.hasExited() {
		f.t.Fatalf("the command has exited before the %s of %s: %v", request, h.name, f.status)
	}
}

// succeeds waits for the command, which must succeed with an output that matches.
func (f *follower) succeeds(pattern string) {
	f.t.Helper()
	f.ends(true, pattern)
}

func (f *follower) ends(successfully bool, pattern string) {
	f.t.Helper()
	poll.Require(f.t, rolloutTimeout, "the command exits", poll.True(f.hasExited))
	if (f.status == nil) != successfully || !regexp.MustCompile(pattern).MatchString(f.output()) {
		f.t.Fatalf("the command has exited with %v; want success: %t, and the output %s", f.status, successfully, pattern)
	}
}
