package rollouts_test

import (
	"archive/tar"
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"incusd/api"
	"incusd/internal/base/wait"
	"incusd/internal/cluster/rollout"
	"incusd/internal/clustertest"
	"incusd/internal/clustertest/fixture"
	"incusd/internal/host/deb"
	"incusd/internal/host/hooks"
	"incusd/internal/state"
	"incusd/internal/testenv/poll"
)

const (
	pathRollout = "/1.0/cluster/rollout"
	// bootTime is how long a host takes to reboot, and restartTime how long a daemon is down during an installation.
	bootTime, restartTime = 2 * time.Second, 500 * time.Millisecond
	// oldVersion is the build of all hosts at first.
	oldVersion, newVersion = "1.0.0", "1.1.0"

	decided, recorded = rollout.PointDecided, rollout.PointRecorded
)

var rebootSteps = []string{
	api.RolloutStepGate, api.RolloutStepEvacuate, api.RolloutStepReplicas, api.RolloutStepBeforeReboot, api.RolloutStepReboot,
	api.RolloutStepRestore,
}

// A cluster has the pool "local", and hosts whose hooks reboot them and install packages. m1 leads at first. It fails the test
// if a hook takes a member down while another one is down by its hook, and was not skipped.
type cluster struct {
	*clustertest.Cluster
	t       *testing.T
	clock   fixture.WallClock
	options []func(*clustertest.Server)
	// ctx ends with the test's body, and tasks has the goroutines that must end before the servers stop.
	ctx   context.Context
	tasks sync.WaitGroup
	// onFailpoint, if set, is called at the failpoints of all members.
	onFailpoint atomic.Pointer[func(h *host, point string) error]
	// onHook, if set before a rollout starts, is called when a hook is about to take its member down.
	onHook func(h *host)
	// hookDelay is the time from the start of a hook until the daemon stops.
	hookDelay time.Duration

	mu    sync.Mutex
	hosts []*host
	// downed has the names of the members that a hook has taken down, in order.
	downed []string
}

// A host is a server with its simulated operating system.
type host struct {
	*clustertest.Server
	// power is a lock around each stop and start. Unlike a mutex, it lets virtual time pass.
	power chan struct{}
	// inHook is set from the start of a hook until the daemon runs again.
	inHook atomic.Bool
	// staysDown keeps the daemon from starting after a hook.
	staysDown atomic.Bool
}

// withCluster runs a test in virtual time, on a cluster of size members.
func withCluster(t *testing.T, size int, test func(c *cluster)) { withServers(t, size, nil, test) }

// withServers is withCluster for servers with options.
func withServers(t *testing.T, size int, options []func(*clustertest.Server), test func(c *cluster)) {
	fixture.Virtual(t, func(t *testing.T) {
		ctx, cancel := context.WithCancel(t.Context())
		c := &cluster{t: t, ctx: ctx, options: options}
		c.Cluster = &clustertest.Cluster{T: t, Net: clustertest.NewNetwork(), Timeout: 2 * time.Minute}
		t.Cleanup(func() { // after the members have stopped: a connection on a delayed link ends only by a timer, and virtual time stops
			for _, s := range c.Servers() {
				c.Net.Kill(s.Host)
			}
		})
		defer c.tasks.Wait()
		defer cancel()
		first := c.addHost()
		first.MustBootstrap()
		for range size - 1 {
			c.addHost().MustJoin(first.Server)
		}
		pool := api.StoragePoolsPost{Name: "local", Driver: "dir"}
		for _, s := range c.Servers() {
			c.must(first.Do(c.Context(), "POST", "/1.0/storage-pools?target="+s.Host, pool, nil))
		}
		fixture.MustCreatePool(t, first.Server, "local")
		fixture.RequireRolesSettled(t, c.Cluster)
		test(c)
	})
}

// withEach runs each case as a subtest, on a cluster of its own.
func withEach(t *testing.T, size int, cases map[string]func(c *cluster)) {
	for name, test := range cases {
		t.Run(name, func(t *testing.T) { withCluster(t, size, test) })
	}
}

// addHost starts a standalone server with the hooks reboot and upgrade.
func (c *cluster) addHost() *host {
	h := &host{power: make(chan struct{}, 1)}
	failpoint := clustertest.OnFailpoint(func(point string) error {
		if f := c.onFailpoint.Load(); f != nil {
			return (*f)(h, point)
		}
		return nil
	})
	attach := func(s *clustertest.Server) { h.Server = s }
	c.AddServer(append(slices.Clone(c.options), clustertest.WithClock(c.clock.Now), failpoint, attach)...)
	h.Hooks.SetBuild(oldVersion)
	c.installHooks(h)
	c.mu.Lock()
	defer c.mu.Unlock()
	c.hosts = append(c.hosts, h)
	return h
}

func (c *cluster) addWitness() *host {
	c.t.Helper()
	w := c.addHost()
	token, err := c.Leader().Client().CreateWitnessToken(c.Context(), w.Host)
	c.must(err)
	c.must(w.Join(c.Context(), token.String()))
	fixture.RequireRolesSettled(c.t, c.Cluster)
	return w
}

func (c *cluster) installHooks(h *host) {
	h.Hooks.Set(hooks.Reboot, func(hooks.Run) int {
		c.takeDown(h, bootTime, func() {
			ctx, cancel := context.WithTimeout(c.ctx, 5*time.Minute)
			defer cancel()
			if h.Runs() && h.Do(ctx, "PUT", "/internal/shutdown", nil, nil) == nil {
				_, _ = h.WaitForEnd(ctx) // the power is cut in any case
			}
			h.cutPower()
		})
		return 0
	})
	h.Hooks.Set(hooks.Upgrade, func(run hooks.Run) int {
		file, err := os.ReadFile(run.Package)
		control, invalid := deb.Read(c.ctx, bytes.NewReader(file))
		if err != nil || invalid != nil {
			return 100
		}
		<-c.takeDown(h, restartTime, func() {
			h.Stop()
			h.Hooks.SetBuild(control["version"])
		})
		return 0
	})
}

// takeDown is the effect of a hook: in the background it calls stop, and starts the daemon after the downtime.
func (c *cluster) takeDown(h *host, downtime time.Duration, stop func()) (ended <-chan struct{}) {
	for _, other := range c.all() {
		if other != h && other.inHook.Load() && !c.isSetAside(other) {
			c.t.Errorf("the rollout takes %s down while %s is down", h.Host, other.Host)
		}
	}
	if c.onHook != nil {
		c.onHook(h)
	}
	h.inHook.Store(true)
	c.mu.Lock()
	c.downed = append(c.downed, h.Host)
	c.mu.Unlock()
	done, bootID := make(chan struct{}), h.Hooks.Describe().BootID
	c.tasks.Go(func() {
		defer close(done)
		time.Sleep(c.hookDelay)
		h.power <- struct{}{}
		defer func() { <-h.power }()
		if h.Hooks.Describe().BootID != bootID { // a power cut has ended the hook
			h.inHook.Store(false)
			return
		}
		h.inHook.Store(true) // another restart may have come first
		stop()
		if wait.Sleep(c.ctx, downtime) && !h.staysDown.Load() {
			c.boot(h)
		}
	})
	return done
}

func (h *host) cutPower() {
	h.PowerCut()
	h.Hardware.PowerCut()
	h.Hooks.Boot()
}

// boot starts the daemon of a host. It may be called from any goroutine.
func (c *cluster) boot(h *host) {
	h.inHook.Store(false)
	if err := h.Start(); err != nil {
		c.t.Errorf("start %s: %v", h.Host, err)
	}
}

// isSetAside reports whether a member was skipped or removed.
func (c *cluster) isSetAside(h *host) bool {
	view := c.newest()
	m, isMember := view.MemberByName(h.Host)
	r, _ := view.Rollout()
	return !isMember || slices.Contains(r.Skipped, m.ID)
}

// newest returns the latest state that a running member has applied, without blocking.
func (c *cluster) newest() (newest *state.View) {
	for _, s := range c.Servers() {
		if view := s.StaleView(); view != nil && (newest == nil || view.Index() > newest.Index()) {
			newest = view.View
		}
	}
	return newest
}

func (c *cluster) all() []*host {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.Clone(c.hosts)
}

func (c *cluster) host(name string) *host {
	all := c.all()
	return all[slices.IndexFunc(all, func(h *host) bool { return h.Host == name })]
}

func (c *cluster) must(err error) {
	c.t.Helper()
	fixture.Must(c.t, err)
}

// launch creates a running container that can move. config has pairs of keys and values.
func (c *cluster) launch(name, member string, config ...string) (id string) {
	c.t.Helper()
	post := fixture.EmptyInstance(name)
	post.Config = api.ConfigMap{}
	delete(post.Devices, "eth0")
	for pair := range slices.Chunk(config, 2) {
		post.Config[pair[0]] = pair[1]
	}
	return c.create(post, member)
}

// excludeFromPlacement keeps evacuations from choosing these members, so that a test knows their targets.
func (c *cluster) excludeFromPlacement(members ...string) {
	c.t.Helper()
	for _, name := range members {
		patch := map[string]any{"config": api.ConfigMap{"scheduler.instance": "manual"}}
		c.must(c.Leader().Do(c.Context(), "PATCH", "/1.0/cluster/members/"+name, patch, nil))
	}
}

// launchTied creates a running container that an evacuation stops, because its NIC is on no managed network.
func (c *cluster) launchTied(name, member string) { c.create(fixture.EmptyInstance(name), member) }

func (c *cluster) create(post api.InstancesPost, member string) (id string) {
	c.t.Helper()
	leader := c.Leader()
	c.must(leader.Run(c.Context(), "POST", "/1.0/instances?target="+member, post))
	return fixture.InstanceRow(leader, post.Name).ID
}

// packageFile returns a Debian package of incusd. fields has pairs of names and values that replace those of its control file.
func packageFile(version string, fields ...string) []byte {
	control := fmt.Sprintf("Package: incusd\nVersion: %s\nArchitecture: amd64\nStore-Format: %d\n", version, state.CommandVersion)
	for pair := range slices.Chunk(fields, 2) {
		control += pair[0] + ": " + pair[1] + "\n"
	}
	archive := func(name, content string) string {
		var out strings.Builder
		w := tar.NewWriter(&out)
		_ = w.WriteHeader(&tar.Header{Name: name, Mode: 0o644, Size: int64(len(content))}) // a Builder does not fail
		_, _ = w.Write([]byte(content))
		_ = w.Close()
		return out.String()
	}
	file := []byte("!<arch>\n")
	for _, part := range [][2]string{
		{"debian-binary", "2.0\n"}, {"control.tar", archive("./control", control)}, {"data.tar", archive("./usr/bin/incusd", version)},
	} {
		file = fmt.Appendf(file, "%-48s%-10d`\n%s", part[0], len(part[1]), part[1])
	}
	return file
}

func (c *cluster) upload(file []byte) (id string, err error) {
	client := c.Leader().Client()
	defer client.Close()
	stored, err := client.UploadRolloutPackage(c.Context(), bytes.NewReader(file))
	if err != nil {
		return "", err
	}
	return stored.ID, nil
}

// reboot and upgrade return requests with short waits, because even virtual time costs CPU time. upgrade uploads to the leader.
func reboot(members ...string) api.RolloutPost {
	return api.RolloutPost{Action: api.RolloutReboot, Members: members, Settle: "0", Timeout: "30s", Ignore: testHostFindings}
}

func (c *cluster) upgrade(version string, fields ...string) api.RolloutPost {
	c.t.Helper()
	id, err := c.upload(packageFile(version, fields...))
	c.must(err)
	post := reboot()
	post.Action, post.Packages = api.RolloutUpgrade, []string{id}
	return post
}

// testHostFindings depend on the disk of the host that runs the tests.
var testHostFindings = []string{"disk_low"}

func (c *cluster) plan(post api.RolloutPost) (plan api.RolloutPlan) {
	c.t.Helper()
	c.must(c.Leader().Do(c.Context(), "POST", pathRollout+"/plan", post, &plan))
	return plan
}

func (c *cluster) tryStart(post api.RolloutPost) error {
	return c.Leader().Do(c.Context(), "POST", pathRollout, post, nil)
}

func (c *cluster) start(post api.RolloutPost) {
	c.t.Helper()
	c.must(c.tryStart(post))
}

func (c *cluster) tryControl(post api.RolloutStatePost) error {
	return c.Leader().Do(c.Context(), "POST", pathRollout+"/state", post, nil)
}

func (c *cluster) control(action string) {
	c.t.Helper()
	c.must(c.tryControl(api.RolloutStatePost{Action: action}))
}

func (c *cluster) skip(member string) {
	c.t.Helper()
	c.must(c.tryControl(api.RolloutStatePost{Action: api.RolloutSkip, Member: member}))
}

// shown returns the rollout without blocking; the zero value if there is none, or if no member runs.
func (c *cluster) shown() (r api.Rollout) {
	if view := c.newest(); view != nil {
		r, _ = rollout.Show(view)
	}
	return r
}

// await waits until the rollout satisfies a condition. It fails early if the rollout has come to rest otherwise.
func (c *cluster) await(what string, holds func(api.Rollout) bool) (r api.Rollout) {
	c.t.Helper()
	_ = poll.Every(100*time.Millisecond, 15*time.Minute, poll.True(func() bool {
		r = c.shown()
		return holds(r) || !r.EndedAt.IsZero() || r.Status == api.RolloutPaused
	}))
	if !holds(r) {
		c.t.Fatalf("the rollout is not %s: %+v", what, r)
	}
	return r
}

func (c *cluster) awaitStatus(status string) api.Rollout {
	c.t.Helper()
	return c.await(status, func(r api.Rollout) bool { return r.Status == status })
}

func (c *cluster) awaitWaiting(text string) api.Rollout {
	c.t.Helper()
	return c.await("waiting with "+text, func(r api.Rollout) bool { return strings.Contains(r.Waiting, text) })
}

// awaitPause waits for a pause whose reason and hint have the texts.
func (c *cluster) awaitPause(texts ...string) api.Rollout {
	c.t.Helper()
	r := c.awaitStatus(api.RolloutPaused)
	fixture.RequireMentions(c.t, errors.New(r.Reason+"; "+r.Hint), texts...)
	return r
}

// awaitFinish waits for the end, and requires that the hooks have taken down these members, such as "m2 m3 m1".
func (c *cluster) awaitFinish(downed string) api.Rollout {
	c.t.Helper()
	r := c.awaitStatus(api.RolloutFinished)
	c.requireDowned(downed)
	return r
}

func (c *cluster) downedSoFar() []string {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.Clone(c.downed)
}

func (c *cluster) requireDowned(want string) {
	c.t.Helper()
	if got := strings.Join(c.downedSoFar(), " "); got != want {
		c.t.Fatalf("the hooks have taken down %q, want %q; the rollout is %+v", got, want, c.shown())
	}
}

// layout describes the members, such as "m1: a* b; m2 evacuated:", where * marks a container that runs.
func (c *cluster) layout() string {
	view := c.newest()
	var members []string
	for _, m := range view.Members() {
		var names []string
		for _, i := range view.InstancesOn(m.ID) {
			if slices.Contains(c.host(m.Name).Containers.Running(), i.ID) {
				names = append(names, " "+i.Name+"*")
			} else {
				names = append(names, " "+i.Name)
			}
		}
		slices.Sort(names)
		members = append(members, strings.TrimSpace(m.Name+" "+string(m.Maintenance))+":"+strings.Join(names, ""))
	}
	return strings.Join(members, "; ")
}

func (c *cluster) requireLayout(want string) {
	c.t.Helper()
	if got := c.layout(); got != want {
		c.t.Fatalf("the cluster has %q, want %q; the rollout is %+v", got, want, c.shown())
	}
}

// holdAt blocks the member that first reaches a failpoint during a step of a member's turn. The result waits for that, and
// returns the function that lets the failpoint return an error or nil.
func (c *cluster) holdAt(point, member, step string) (reached func() (release func(error))) {
	var caught atomic.Bool
	result := make(chan error, 1)
	hold := func(h *host, at string) error {
		if at != point {
			return nil
		}
		if r := c.shown(); r.Member != member || r.Step != step || !caught.CompareAndSwap(false, true) {
			return nil
		}
		select {
		case err := <-result:
			return err
		case <-c.ctx.Done():
			return nil
		}
	}
	c.onFailpoint.Store(&hold)
	return func() func(error) {
		c.t.Helper()
		c.await(fmt.Sprintf("at %s in the step %s of %s", point, step, member), func(api.Rollout) bool { return caught.Load() })
		return func(err error) { result <- err }
	}
}

// startUntil starts a rollout, and returns when a step of a member's turn has had its effect, and is about to be reported.
func (c *cluster) startUntil(post api.RolloutPost, member, step string) (release func()) {
	c.t.Helper()
	reached := c.holdAt(decided, member, step)
	c.start(post)
	proceed := reached()
	return func() { proceed(nil) }
}
