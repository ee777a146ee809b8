package hosts

import (
	"context"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"incusd/api"
	"incusd/internal/testenv/poll"
	"incusd/test/internal/servers"
)

const (
	maxMembers   = 4
	timelineFile = "timeline.log"
	// chaosFailoverTimeout is a little above the minimum, because the seeds share the CPUs.
	chaosFailoverTimeout = "cluster.failover_timeout=8"
	// chaosTakeoverTime exceeds the time from a failure to the takeover with that timeout.
	chaosTakeoverTime = 12 * time.Second
	// maxChaosTimeout is the limit of chaosTimeout.
	maxChaosTimeout = 10 * time.Minute
	// probeTime exceeds the time in which a member notices the failure of a pool.
	probeTime = 10 * time.Second
)

func memberName(n int) string { return fmt.Sprint("m", n+1) }

// A chaos is the lab of one seed. The test's goroutine injects the faults, and only it may call Fatal.
type chaos struct {
	*lab
	seed     uint64
	rng      *rand.Rand
	timeline *os.File
	// filter has the methods that partition hosts.
	filter   *failoverLab
	observer *observer
	// servers are the members other than a witness. Each has all pools.
	members, servers []*machine
	pools            []string
	databases        []*database
	episode          episode
	summary          []string
	// hasMesh selects two servers and a distant witness on a mesh, with the default timeouts of failover and elections.
	hasMesh bool
	// takeoverTime exceeds the time from a failure to the takeover.
	takeoverTime time.Duration

	// ctx ends with the test, and background has the goroutines that wait for that.
	ctx        context.Context
	background sync.WaitGroup
	// names numbers the snapshots, volumes and copies.
	names, succeeded, failed atomic.Int64
	// fenceable is set from a fault that may fence a container until the cluster has recovered.
	fenceable atomic.Bool
	// failedPools counts the pools whose disk has failed.
	failedPools atomic.Int32
	// evacuated is the member that a user is evacuating or restoring. During a rollout it is any member.
	evacuated atomic.Pointer[machine]

	mu sync.Mutex
	// healed is when the last fault ended. It is zero during a fault.
	healed time.Time
	// stalls has the times at which the host did not schedule the test for a second.
	stalls []time.Time
}

// newChaos forms a cluster with two databases. The seed decides on a witness or a fourth server, and on the volumes' pools.
func newChaos(t *testing.T, dir string, seed uint64) *chaos {
	c := &chaos{lab: newLab(t).withHooks(), seed: seed, rng: rand.New(rand.NewPCG(seed, 0)), healed: time.Now()}
	c.must(os.Remove(c.dir))
	c.dir, c.env, c.filter = dir, []string{sharedCPUs}, &failoverLab{lab: c.lab}
	c.must(os.Chmod(dir, 0o711)) // dnsmasq drops its privileges
	c.must(os.Mkdir(filepath.Join(dir, "logs"), 0o700))
	var err error
	c.timeline, err = os.OpenFile(filepath.Join(dir, timelineFile), os.O_CREATE|os.O_WRONLY|os.O_APPEND, 0o600)
	c.must(err)
	c.pools = []string{"dir"}
	if hasBtrfs() {
		c.pools = append(c.pools, "btrfs")
	}

	layout := pick(c.rng, []struct{ servers, witnesses int }{{3, 0}, {3, 0}, {3, 0}, {2, 1}, {4, 0}})
	c.hasMesh, c.takeoverTime = os.Getenv("CHAOS_MESH") != "", chaosTakeoverTime
	if c.hasMesh {
		servers.Need(t, "wireguard-go")
		layout.servers, layout.witnesses = 2, 1
		c.env, c.takeoverTime = nil, takeoverTime
	}
	c.summary = []string{fmt.Sprintf("%d servers, %d witnesses", layout.servers, layout.witnesses)}
	c.logf("seed %d: %s", seed, c.summary[0])
	var hosts []*host
	for n := range layout.servers + layout.witnesses {
		pools := c.pools
		if n >= layout.servers {
			pools = nil
		}
		c.members = append(c.members, newMachine(c.lab, n, pools))
		hosts = append(hosts, c.members[n].host)
	}
	c.servers = c.members[:layout.servers]
	if c.hasMesh {
		c.members[layout.servers].distant(80*time.Millisecond, 1)
	}
	c.observer = newObserver(c.lab, hosts)
	storage := c.outside().serveREST()
	ctx, cancel := context.WithCancel(context.Background())
	c.ctx = ctx
	t.Cleanup(func() {
		cancel()
		c.end()
	})
	c.form()
	c.admin(storage.addCommand(filepath.Join(dir, "kit.txt"))...)
	for n := range 2 {
		c.databases = append(c.databases, c.launchDatabase(n+1, c.pools[n%len(c.pools)]))
	}
	c.background.Go(c.watch)
	return c
}

func (c *chaos) form() {
	first := c.members[0]
	first.sh("incus config set core.https_address="+first.address+"; incus cluster enable "+first.name, "")
	if c.hasMesh {
		c.admin("config", "set", "cluster.mesh=true")
	} else {
		c.admin("config", "set", chaosFailoverTimeout)
	}
	for _, m := range c.members[1:] {
		add := []string{"cluster", "add", "--quiet", m.name}
		if !slices.Contains(c.servers, m) {
			add = append(add, "--witness")
		}
		preseed := fmt.Sprintf("cluster: {enabled: true, server_address: %s, cluster_token: %q}", m.address, c.admin(add...))
		m.feed(preseed, "admin", "init", "--preseed")
	}
	for _, pool := range c.pools {
		for _, m := range c.servers {
			c.admin("storage", "create", pool, pool, "source="+m.pools[pool].source(), "--target", m.name)
		}
		c.admin("storage", "create", pool, pool)
	}
	c.admin("network", "create", "net0", "bridge.mode=overlay", "ipv4.address=10.9.0.1/24", "ipv6.address=none")
	c.admin("profile", "device", "add", "default", "eth0", "nic", "network=net0", "name=eth0")
	c.admin("profile", "device", "add", "default", "eth1", "nic", "nictype=bridged", "parent=lan", "name=eth1")
	c.admin("profile", "set", "default", "cluster.evacuate=migrate") // the observer's NIC would prevent the move
	c.admin("image", "import", "--alias", "sqlite", servers.Image(c.t, sqliteImage))
}

// end records the state of a failed run, and switches all members off.
func (c *chaos) end() {
	if m := c.responsive(); c.t.Failed() && m != nil {
		state, _ := m.try(`for what in cluster "" replica "replica diverged" storage operation warning; do
			timeout 8 incus $what list -f compact || true; done`)
		c.logf("the state according to %s:\n%s", m.name, state)
	}
	for _, m := range c.members {
		m.unplug()
		log := m.name + ".log" // the lab would print all of it
		c.must(os.Rename(filepath.Join(c.dir, log), filepath.Join(c.dir, "logs", log)))
	}
	for _, m := range c.members {
		m.powerOff(true)
	}
	c.background.Wait()
	c.checkLogs()
	var writes int
	for _, db := range c.databases {
		writes += db.acknowledged
	}
	c.t.Logf("summary: %s; %d acknowledged writes, %d successful and %d failed commands",
		strings.Join(c.summary, "; "), writes, c.succeeded.Load(), c.failed.Load())
}

// summaryOf returns the summary in the output of a seed's process.
func summaryOf(output []byte) []byte { return regexp.MustCompile(`summary: .*`).Find(output) }

// logf adds a line to the timeline.
func (c *chaos) logf(format string, args ...any) {
	fmt.Fprintf(c.timeline, "%s %s\n", clock(time.Now()), fmt.Sprintf(format, args...))
}

// clock formats a time as in the members' logs.
func clock(t time.Time) string { return t.UTC().Format("15:04:05.000") }

// violated fails the test, and lets it continue.
func (c *chaos) violated(format string, args ...any) {
	c.logf("VIOLATION: "+format, args...)
	c.t.Errorf(format, args...)
}

// chaosTimeout is the limit of every wait. It grows with the host's load, so that slowness is not taken for a violation.
func chaosTimeout() time.Duration {
	var load float64
	text, _ := os.ReadFile("/proc/loadavg")
	_, _ = fmt.Sscan(string(text), &load) // without it the minimum applies
	scaled := time.Duration(load / float64(runtime.NumCPU()) * float64(20*time.Second))
	return min(max(scaled, 2*time.Minute), maxChaosTimeout)
}

// awaitUnderLoad repeats a check until it succeeds or a share of chaosTimeout has passed, and returns its last result. The
// timeout follows the load during the wait.
func awaitUnderLoad(share float64, pause time.Duration, check func() error) (err error) {
	began := time.Now()
	_ = poll.Every(pause, maxChaosTimeout, poll.True(func() bool { // err has the result
		err = check()
		return err == nil || time.Since(began).Seconds() > share*chaosTimeout().Seconds()
	}))
	return err
}

// require waits for a condition that the cluster must reach, and ends the run if it does not.
func (c *chaos) require(what string, condition func() error) {
	c.t.Helper()
	began := time.Now()
	if err := awaitUnderLoad(1, 300*time.Millisecond, condition); err != nil {
		c.violated("not within %s: %s: %v", time.Since(began).Round(time.Second), what, err)
		c.t.FailNow()
	}
}

func (c *chaos) setFaulty(faulty bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.healed = time.Now()
	if faulty {
		c.healed = time.Time{}
	}
}

// isOverdue reports whether something that began at a time has outlasted the timeout in a cluster without faults.
func (c *chaos) isOverdue(began time.Time) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return !c.healed.IsZero() && min(time.Since(began), time.Since(c.healed)) > chaosTimeout()
}

// run runs the command line on a member. A command may wait for a fault to end, but must not hang.
func (c *chaos) run(m *machine, args ...string) (string, error) {
	cmd := m.command(c.ctx, "incus", args...)
	var stdout, stderr strings.Builder
	cmd.Stdout, cmd.Stderr = &stdout, &stderr
	if err := m.launch(cmd); err != nil {
		return "", err
	}
	ended := make(chan error)
	go func() { ended <- cmd.Wait() }()
	for began := time.Now(); ; {
		select {
		case err := <-ended:
			if err != nil {
				err = fmt.Errorf("%w: %s", err, strings.Join(strings.Fields(stderr.String()), " "))
			}
			return strings.TrimSpace(stdout.String()), err
		case <-time.After(time.Second):
			if c.isOverdue(began) || time.Since(began) > 3*chaosTimeout() {
				c.violated("a command hangs on %s since %s: incus %s", m.name, clock(began), strings.Join(args, " "))
				_ = cmd.Process.Kill() // it may have exited
			}
		}
	}
}

// runLogged is run with an entry in the timeline.
func (c *chaos) runLogged(who string, m *machine, args ...string) (string, error) {
	began := time.Now()
	output, err := c.run(m, args...)
	result, counter := "ok", &c.succeeded
	if err != nil {
		result, counter = err.Error(), &c.failed
	}
	counter.Add(1)
	c.logf("%s@%s since %s: incus %.200s: %s", who, m.name, clock(began), strings.Join(args, " "), result)
	return output, err
}

// responsive returns a member that no fault impairs, or nil.
func (c *chaos) responsive() *machine {
	for _, m := range c.members {
		if m.daemon != nil && !m.impaired {
			return m
		}
	}
	return nil
}

// admin runs a command that must succeed. It is repeated only if an overloaded host has made a member miss a deadline, in which
// case the first attempt may have had its effect.
func (c *chaos) admin(args ...string) string {
	c.t.Helper()
	transient := regexp.MustCompile(`(?i)no quorum|no leader|is behind|not responding|is offline|outcome unknown|pending WebSocket`)
	needless := regexp.MustCompile(`already|not found`)
	var output string
	var repeated bool
	c.require("incus "+strings.Join(args, " "), func() (err error) {
		output, err = c.runLogged("admin", c.responsive(), args...)
		switch {
		case err == nil:
		case transient.MatchString(err.Error()):
			repeated = true
		case repeated && needless.MatchString(err.Error()):
			return nil
		default:
			c.violated("incus %s: %v", strings.Join(args, " "), err)
			c.t.FailNow()
		}
		return err
	})
	return output
}

// query decodes the output of a command.
func (c *chaos) query(m *machine, into any, args ...string) error {
	output, err := c.run(m, args...)
	if err != nil {
		return err
	}
	return json.Unmarshal([]byte(output), into)
}

// replicas returns the reports about the databases, by name.
func (c *chaos) replicas() map[string]api.Replica {
	c.t.Helper()
	var all []api.Replica
	c.require("the replicas are listed", func() error { return c.query(c.responsive(), &all, "replica", "list", "-f", "json") })
	byName := map[string]api.Replica{}
	for _, r := range all {
		byName[r.Instance] = r
		if r.Promotion != nil {
			c.episode.addTakeover(takeover{instance: r.Instance, from: r.Promotion.From, at: r.Promotion.At, captured: r.Promotion.CapturedAt})
		}
	}
	return byName
}

// member returns the member with a name, or nil.
func (c *chaos) member(name string) *machine {
	for _, m := range c.members {
		if m.name == name {
			return m
		}
	}
	return nil
}

func (c *chaos) newName(prefix string) string { return fmt.Sprint(prefix, c.names.Add(1)) }
