package health

import (
	"context"
	"errors"
	"math/rand/v2"
	"net"
	"net/netip"
	"sync"
	"time"

	"incusd/api"
	"incusd/internal/base/wait"
	"incusd/internal/controller"
	"incusd/internal/host/runtime"
	"incusd/internal/state"
)

// Containers gives access to the containers of this member, by instance ID.
type Containers interface {
	// Dial connects from inside a container, and Run runs a command there until ctx ends. Both fail with runtime.ErrNotRunning
	// for a container that is stopped or frozen.
	Dial(ctx context.Context, id string, to netip.AddrPort) (net.Conn, error)
	Run(ctx context.Context, id string, args []string) (code int, output string, err error)
	// IsRunning reports whether a container is neither stopped nor frozen.
	IsRunning(id string) bool
	// IsExempt reports whether a running container cannot be expected to pass its check now. It is called for every probe.
	IsExempt(id string) bool
	// Reconcile makes the instance's runner ask whether a restart is due. It does not block.
	Reconcile(id string)
}

// Config has the dependencies of a Monitor.
type Config struct {
	controller.Env
	Containers Containers
	// Spawn runs a function in a goroutine for which the daemon waits.
	Spawn func(func(context.Context))
	// Publish, if set, publishes an event that is not in the replicated log. It must not block.
	Publish func(state.Event)
}

// A Monitor has the health and the restarts of this member's containers. Only Run and Await block.
type Monitor struct {
	cfg Config
	// changed wakes Run.
	changed controller.Signal

	mu   sync.Mutex
	byID map[string]*container
}

// A container is what the Monitor knows of an instance, from its start until it is stopped on purpose or leaves the member.
type container struct {
	// run ends with the container's latest run, of which the Monitor learned at begun.
	run   context.Context
	begun time.Time

	check   Check
	verdict verdict
	// stopProbes ends the goroutine of the check.
	stopProbes context.CancelFunc
	// problem is the failure that has made the container unhealthy. Unlike the verdict, it lasts through restarts until a probe passes.
	problem string
	// passedAt is the time of the latest probe that has passed.
	passedAt time.Time
	backoff  backoff
	// onProbation says that failed probes do not end the status "starting"; see BeginProbation.
	onProbation bool
	// changed is closed and replaced when the check or the status changes.
	changed chan struct{}
}

func (c *container) runs() bool { return c.run != nil && c.run.Err() == nil }

func (c *container) announce() {
	close(c.changed)
	c.changed = make(chan struct{})
}

// New returns a Monitor without containers.
func New(cfg Config) *Monitor {
	return &Monitor{cfg: cfg, changed: controller.NewSignal(), byID: map[string]*container{}}
}

// get returns a container, and creates it if necessary. The caller holds m.mu.
func (m *Monitor) get(id string) *container {
	if m.byID[id] == nil {
		m.byID[id] = &container{stopProbes: func() {}, changed: make(chan struct{})}
	}
	return m.byID[id]
}

// Follow applies a check, which may be none, to a running container. run identifies the container's run, and ends with it. A call
// with the same run and check as before does nothing.
func (m *Monitor) Follow(run context.Context, id string, check Check) {
	m.mu.Lock()
	defer m.mu.Unlock()
	c, now := m.get(id), time.Now()
	if c.run == run && c.check.equal(check) {
		return
	}
	if c.run != run {
		c.run, c.begun = run, now
		c.backoff = c.backoff.afterStart()
	}
	c.stopProbes()
	c.check, c.verdict = check, newVerdict(check, now)
	c.backoff = c.backoff.afterChange(!check.Exists(), now)
	c.announce()
	if c.problem != "" || c.backoff.count > 0 {
		m.changed.Notify()
	}
	if !check.Exists() {
		c.problem = ""
		return
	}
	ctx, cancel := context.WithCancel(run)
	c.stopProbes = cancel
	m.cfg.Spawn(func(context.Context) { m.runProbes(ctx, id, check) })
}

// BeginProbation keeps a container "starting" until a probe passes or end is called, because the caller has a timeout of its own.
func (m *Monitor) BeginProbation(id string) (end func()) {
	m.mu.Lock()
	defer m.mu.Unlock()
	c := m.get(id)
	c.onProbation = true
	return func() {
		m.mu.Lock()
		defer m.mu.Unlock()
		c.onProbation = false
	}
}

// Forget drops an instance that is not meant to run here any more, with its pending restart.
func (m *Monitor) Forget(id string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if c := m.byID[id]; c != nil {
		c.stopProbes()
		delete(m.byID, id)
	}
}

// ScheduleRestart schedules the next restart of a container that has exited, or could not be restarted. It returns the delay.
func (m *Monitor) ScheduleRestart(id, cause string) time.Duration {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.changed.Notify()
	return m.schedule(id, m.get(id), describe(errors.New(cause)))
}

// schedule is ScheduleRestart for a caller that holds m.mu.
func (m *Monitor) schedule(id string, c *container, cause string) time.Duration {
	now := time.Now()
	c.backoff = c.backoff.afterFailure(cause, now)
	delay := c.backoff.due.Sub(now)
	time.AfterFunc(delay, func() { m.cfg.Containers.Reconcile(id) }) // harmless if the restart has been canceled
	return delay
}

// Restart reports whether a restart of a container is pending, and whether its delay is over.
func (m *Monitor) Restart(id string) (pending, due bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	c := m.byID[id]
	pending = c != nil && !c.backoff.due.IsZero()
	return pending, pending && !time.Now().Before(c.backoff.due)
}

// PassedAt returns when a container has last passed a probe of this daemon; zero if it has not.
func (m *Monitor) PassedAt(id string) time.Time { return m.copyOf(id).passedAt }

// runProbes probes a container until ctx ends.
func (m *Monitor) runProbes(ctx context.Context, id string, check Check) {
	containers := m.cfg.Containers
	delay := rand.N(startingInterval) // a new daemon begins all checks at once
	for wait.Sleep(ctx, delay) {
		var failure error
		paused := containers.IsExempt(id)
		if !paused {
			failure = probe(ctx, containers, id, check)
		}
		if failure != nil { // a pause may have begun during the probe
			paused = errors.Is(failure, runtime.ErrNotRunning) || containers.IsExempt(id) || !containers.IsRunning(id)
		}
		var changed *api.InstanceHealth
		delay, changed = m.record(ctx, id, describe(failure), paused, delay)
		if changed != nil {
			m.publish(id, *changed)
		}
		if _, due := m.Restart(id); due && !paused { // a pause may have held the restart back
			containers.Reconcile(id)
		}
	}
}

// record applies the result of a probe that followed a delay. It returns the next delay, and the health if its status has changed.
func (m *Monitor) record(ctx context.Context, id, failure string, paused bool, delay time.Duration) (time.Duration, *api.InstanceHealth) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if ctx.Err() != nil { // the run or the check has ended
		return 0, nil
	}
	c, now := m.byID[id], time.Now()
	before := c.verdict.Status
	if c.onProbation {
		c.verdict.countsFrom = now.Add(c.check.Interval)
	}
	if paused {
		c.verdict = c.verdict.afterPause(delay)
	} else {
		c.verdict = c.verdict.afterProbe(c.check, failure, now)
	}
	if !paused && failure == "" {
		c.passedAt = now
	}
	next, health := c.verdict.delay(c.check, now), c.verdict.InstanceHealth
	if health.Status == before {
		return next, nil
	}
	c.problem = failure
	c.backoff = c.backoff.afterChange(health.Status == api.HealthHealthy, now)
	if health.Status == api.HealthUnhealthy && c.check.Restart {
		m.schedule(id, c, "it was unhealthy: "+failure)
	}
	c.announce()
	m.changed.Notify()
	return next, &health
}

// publish emits the event instance-healthy or instance-unhealthy.
func (m *Monitor) publish(id string, health api.InstanceHealth) {
	i, ok := m.cfg.Store.Local().Instance(id)
	if !ok || m.cfg.Publish == nil {
		return
	}
	event := state.Event{Action: "instance-" + health.Status, Source: i.URL(), Project: i.Project, Name: i.Name}
	if health.Status == api.HealthUnhealthy {
		m.cfg.Log.Warn("instance is unhealthy", "instance", i.Name, "project", i.Project, "reason", health.Failure)
		event.Context = map[string]any{"failure": health.Failure}
	}
	m.cfg.Publish(event)
}
