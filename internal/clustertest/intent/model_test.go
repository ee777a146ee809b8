package intent_test

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"incusd/api"
	"incusd/internal/clustertest"
	"incusd/internal/clustertest/fixture"
	"incusd/internal/testenv/poll"
	"incusd/internal/testenv/seeds"
)

// A wish is what the user expects of a container. The model derives it from the commands and their replies alone.
type wish string

const (
	wanted   wish = "wanted"
	unwanted wish = "unwanted"
	either   wish = "either" // after a request whose outcome is unknown
)

// noticeTime is how long a daemon may take to record an exit, or to apply a boot, even without a quorum.
const noticeTime = 40 * time.Second

type container struct {
	name, id string
	config   api.ConfigMap
	wish     wish
}

// A world is a cluster of three with its faults, and the model.
type world struct {
	*clustertest.Cluster
	t          *testing.T
	random     *rand.Rand
	containers []*container
	history    []string
	// These have the members with a lasting fault. Nobody else's daemon is down between two steps.
	isolated, evacuated, withoutPool *clustertest.Server

	mu sync.Mutex
	// failing has "start ID" and "stop ID", for all hosts or followed by the name of one.
	failing map[string]bool
}

func newWorld(t *testing.T, seed uint64) *world {
	w := &world{t: t, random: rand.New(rand.NewPCG(seed, 93)), failing: map[string]bool{}}
	w.Cluster = fixture.NewClusterWithPool(t, 3, fixture.Unprepared)
	w.Timeout = 5 * time.Minute
	fixture.AwaitRoles(w.Cluster, fixture.Voters("m1", "m2", "m3"))
	for _, s := range w.Servers() {
		s.Containers.FailOn(func(action, id string) error {
			if action == "start" || action == "stop" {
				time.Sleep(time.Second) // so that a kill can hit it
			}
			w.mu.Lock()
			defer w.mu.Unlock()
			if w.failing[action+" "+id] || w.failing[action+" "+id+s.Host] {
				return errors.New("the host lacks a directory")
			}
			return nil
		})
	}
	for _, c := range []*container{
		{name: "plain"},
		{name: "restarting", config: api.ConfigMap{"boot.autorestart": "true", "cluster.evacuate": "migrate"}},
		{name: "always", config: api.ConfigMap{"boot.autostart": "true", "cluster.evacuate": "stop"}},
		{name: "never", config: api.ConfigMap{"boot.autostart": "false", "cluster.evacuate": "migrate"}},
		{name: "protected", config: api.ConfigMap{"replication.interval": "1m", "replication.failover": "auto"}},
	} {
		post, s := fixture.EmptyInstance(c.name), w.anyServer()
		post.Config = c.config
		fixture.Must(t, s.Run(w.Context(), "POST", "/1.0/instances?target="+s.Host, post))
		fixture.Must(t, s.Run(w.Context(), "POST", "/1.0/instances/"+c.name+"/snapshots", map[string]string{"name": "first"}))
		c.id, c.wish = fixture.InstanceRow(s, c.name).ID, wanted
		w.containers = append(w.containers, c)
	}
	return w
}

func (w *world) anyServer() *clustertest.Server { return w.Servers()[w.random.IntN(3)] }

// ownerOf asks a member that has a quorum.
func (w *world) ownerOf(c *container) *clustertest.Server {
	s := w.Servers()[0]
	if s == w.isolated {
		s = w.Servers()[1]
	}
	view := s.View()
	i, _ := view.Instance(c.id)
	return fixture.ServerNamed(w.Cluster, view.MemberName(i.MemberID))
}

func (w *world) hostsOf(c *container) (hosts []*clustertest.Server) {
	for _, s := range w.Servers() {
		if slices.Contains(s.Containers.Running(), c.id) {
			hosts = append(hosts, s)
		}
	}
	return hosts
}

func (w *world) setFailing(what string, fails bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.failing[what] = fails
}

// request sends a request to a member, whose daemon is sometimes killed meanwhile.
func (w *world) request(s *clustertest.Server, method, path string, body any) (wasKilled bool, err error) {
	var sending sync.WaitGroup
	sending.Go(func() { err = s.Run(w.Context(), method, path, body) })
	wasKilled = w.random.IntN(5) == 0
	if wasKilled {
		time.Sleep(time.Duration(w.random.IntN(2500)) * time.Millisecond)
		s.Kill()
	}
	sending.Wait()
	if wasKilled {
		s.MustStart()
		w.Advance(noticeTime)
	}
	w.history = append(w.history, fmt.Sprintf("  %s %s on %s: %v; killed: %t", method, path, s.Host, err, wasKilled))
	return wasKilled, err
}

// power sends a start or a stop, which gives the container the wish unless it fails.
func (w *world) power(c *container, s *clustertest.Server, put api.InstanceStatePut, after wish) {
	wasKilled, err := w.request(s, "PUT", "/1.0/instances/"+c.name+"/state", put)
	switch {
	case err == nil && s == w.isolated && c.name == "protected": // it may have been taken over
		c.wish = either
	case err == nil:
		c.wish = after
	case after == wanted && s == w.withoutPool && errors.Is(err, api.NotOwner): // the holder has taken over this very start
		c.wish = wanted
	case c.wish != after && (wasKilled || errors.Is(err, api.OutcomeUnknown)):
		c.wish = either
	}
}

func (w *world) powerOff(c *container, s *clustertest.Server) {
	if !slices.Contains(w.hostsOf(c), s) {
		return
	}
	withoutDaemon := w.random.IntN(3) == 0
	if withoutDaemon {
		s.Kill()
	}
	s.Containers.Halt(c.id, false)
	if withoutDaemon {
		s.MustStart()
	}
	w.Advance(noticeTime)
	switch {
	case c.config["boot.autorestart"] != "":
	case c.name == "protected" && (s == w.isolated || s == w.withoutPool), s == w.evacuated:
		c.wish = either
	default:
		c.wish = unwanted
	}
}

func (w *world) boot(s *clustertest.Server) {
	w.Advance(noticeTime) // boot.autostart does not apply during planned work
	for _, c := range w.containers {
		if after, ok := map[string]wish{"true": wanted, "false": unwanted}[c.config["boot.autostart"]]; ok && w.ownerOf(c) == s {
			if i, _ := s.StaleView().Instance(c.id); s == w.isolated || i.Operation().Kind != "" {
				c.wish = either
			} else if s != w.evacuated {
				c.wish = after
			}
		}
	}
	s.PowerCut()
	s.MustStart()
	w.Advance(noticeTime)
}

func (w *world) toggleEvacuation(s *clustertest.Server) {
	if w.isolated != nil {
		return
	}
	action := "evacuate"
	if w.evacuated != nil {
		s, action = w.evacuated, "restore"
	}
	err := s.Run(w.Context(), "POST", "/1.0/cluster/members/"+s.Host+"/state", map[string]string{"action": action})
	w.history = append(w.history, fmt.Sprintf("  %s %s: %v", action, s.Host, err))
	w.evacuated = nil
	if m, _ := s.View().MemberByName(s.Host); m.Maintenance != "" {
		w.evacuated = s
	}
}

func (w *world) toggleIsolation(s *clustertest.Server) {
	if w.isolated != nil {
		w.Net.Heal()
		w.isolated = nil
	} else {
		w.isolated = s
		w.Net.Isolate(s.Host, slices.DeleteFunc([]string{"m1", "m2", "m3"}, func(host string) bool { return host == s.Host })...)
	}
	w.Advance(noticeTime)
}

func (w *world) togglePool(s *clustertest.Server) {
	if w.withoutPool != nil {
		w.withoutPool.Hardware.RepairPool("local")
		w.withoutPool = nil
	} else {
		s.Hardware.FailPool("local")
		w.withoutPool = s
	}
}

// A step acts on a container, which the server owns.
type step struct {
	name string
	do   func(w *world, c *container, s *clustertest.Server)
}

var steps = []step{
	{"stop", func(w *world, c *container, s *clustertest.Server) {
		w.power(c, s, api.InstanceStatePut{Action: "stop", Force: w.random.IntN(2) == 0}, unwanted)
	}},
	{"stop that times out", func(w *world, c *container, s *clustertest.Server) {
		w.setFailing("stop "+c.id, true)
		defer w.setFailing("stop "+c.id, false)
		w.power(c, s, api.InstanceStatePut{Action: "stop", Timeout: new(2)}, unwanted)
	}},
	{"start", func(w *world, c *container, s *clustertest.Server) {
		w.power(c, s, api.InstanceStatePut{Action: "start"}, wanted)
	}},
	{"restart", func(w *world, c *container, s *clustertest.Server) {
		_, _ = w.request(s, "PUT", "/1.0/instances/"+c.name+"/state", api.InstanceStatePut{Action: "restart"})
	}},
	{"move", func(w *world, c *container, s *clustertest.Server) {
		post := map[string]any{"migration": true, "refresh": true}
		_, _ = w.request(s, "POST", "/1.0/instances/"+c.name+"?target="+w.anyServer().Host, post)
	}},
	{"restore", func(w *world, c *container, s *clustertest.Server) {
		_, _ = w.request(s, "PUT", "/1.0/instances/"+c.name, map[string]string{"restore": "first"})
	}},
	{"update", func(w *world, c *container, s *clustertest.Server) {
		_, _ = w.request(s, "PATCH", "/1.0/instances/"+c.name, map[string]any{"config": api.ConfigMap{"limits.processes": "500"}})
	}},
	{"break its starts", func(w *world, c *container, s *clustertest.Server) {
		w.setFailing("start "+c.id+[]string{"", s.Host}[w.random.IntN(2)], true)
	}},
	{"repair its starts", func(w *world, c *container, s *clustertest.Server) {
		w.setFailing("start "+c.id, false)
		w.setFailing("start "+c.id+s.Host, false)
	}},
	{"reboot from inside", func(_ *world, c *container, s *clustertest.Server) { s.Containers.Halt(c.id, true) }},
	{"crash", func(w *world, c *container, s *clustertest.Server) { _ = s.Containers.Kill(w.Context(), c.id) }},
	{"power off", (*world).powerOff},
	{"new daemon", func(w *world, _ *container, s *clustertest.Server) {
		s.Kill()
		s.MustStart()
		w.Advance(noticeTime)
	}},
	{"boot", func(w *world, _ *container, s *clustertest.Server) { w.boot(s) }},
	{"evacuation", func(w *world, _ *container, s *clustertest.Server) { w.toggleEvacuation(s) }},
	{"quorum", func(w *world, _ *container, s *clustertest.Server) { w.toggleIsolation(s) }},
	{"pool", func(w *world, _ *container, s *clustertest.Server) { w.togglePool(s) }},
}

// check fails unless each wanted container runs or is an error of the doctor, and no unwanted one is either.
func (w *world) check() error {
	diagnosis, err := fixture.Diagnose(w.Servers()[0])
	for _, c := range w.containers {
		hosts := w.hostsOf(c)
		isReported := slices.ContainsFunc(diagnosis.Findings, func(f api.Finding) bool {
			return f.Severity == api.SeverityError && strings.HasPrefix(f.Cause, c.name+" ")
		})
		isAlive := len(hosts) > 0 || isReported
		if len(hosts) > 1 || len(hosts) == 1 && isReported || c.wish == wanted && !isAlive || c.wish == unwanted && isAlive {
			err = errors.Join(err, fmt.Errorf("%s is %s, runs on %d hosts, and is reported: %t", c.name, c.wish, len(hosts), isReported))
		}
	}
	return err
}

func TestEachWantedContainerRunsOrIsAnErrorOfTheDoctor(t *testing.T) {
	for _, seed := range seeds.FromEnv(t, "INTENT_SEEDS", "1-6") {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			t.Parallel()
			fixture.Virtual(t, func(t *testing.T) {
				w := newWorld(t, seed)
				favorite := w.containers[w.random.IntN(len(w.containers))]
				for range 12 {
					next, c := steps[w.random.IntN(len(steps))], favorite
					if w.random.IntN(3) == 0 {
						c = w.containers[w.random.IntN(len(w.containers))]
					}
					s := w.ownerOf(c)
					w.history = append(w.history, fmt.Sprintf("%s: %s, which is %s, on %s", next.name, c.name, c.wish, s.Host))
					next.do(w, c, s)
					w.Advance([]time.Duration{0, time.Second, 20 * time.Second}[w.random.IntN(3)])
				}
				if w.isolated != nil {
					w.toggleIsolation(nil)
				}
				if w.withoutPool != nil {
					w.togglePool(nil)
				}
				w.Advance(noticeTime)
				if w.evacuated != nil {
					w.mu.Lock()
					clear(w.failing) // or the containers could not return
					w.mu.Unlock()
					w.toggleEvacuation(nil)
				}
				w.Advance(noticeTime)
				if err := poll.Every(20*time.Second, 2*time.Minute, w.check); err != nil {
					t.Fatalf("%v\n%s", err, strings.Join(w.history, "\n"))
				}
			})
		})
	}
}
