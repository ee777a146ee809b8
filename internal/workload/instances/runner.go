package instances

import (
	"cmp"
	"context"
	"sync"
	"sync/atomic"
	"time"

	"incusd/api"
	"incusd/internal/base/allowance"
	"incusd/internal/base/wait"
	"incusd/internal/config/application"
	"incusd/internal/controller"
	"incusd/internal/host/runtime"
)

// A runner performs all operations on one instance of this member.
type runner struct {
	*host
	set *runnerSet
	id  string

	// Guarded by set.mu.
	op      *operation // the holder of the lock; nil if it is free
	waiting int        // operations that wait for the lock
	dirty   bool       // a reconciliation is due
	queued  bool       // a goroutine is about to start it

	// The remaining fields belong to the holder of the lock. They are what this daemon knows of the container beyond its
	// row and its status; see observed for their meaning.
	intent   intent
	run      *run // nil unless this daemon has seen the container running, and has not stopped it
	cleanup  cleanup
	offline  bool       // the current operation cannot use the store
	outdated *api.Error // set if the offline row is known to lack a committed change
	arriving bool       // the current start is that of a move
	// database is the ID of the database at the last decision.
	database  string
	config    appliedConfig
	probation probationResult      // of the last image update
	lastError controller.LastError // of the reconciliation
	retry     *time.Timer
}

// cleanup says which leftovers of a container are known to be gone. The zero value, after a daemon restart, knows of none.
type cleanup struct {
	// unplugged says that no host-side NICs exist. After a failure, unplugRetry is when to try again.
	unplugged   bool
	unplugRetry time.Time
	// thawed says that no copy has left the container frozen.
	thawed bool
}

// A run is one execution of a container, from its start to its exit.
type run struct {
	// reported says that the start is in the row.
	reported bool
	// autostarted is when the daemon started the container, or completed an interrupted start, without a request.
	autostarted time.Time
	// imageCheck is the health check of the image, or nil. It is valid if hasImageCheck is set.
	imageCheck    *application.Healthcheck
	hasImageCheck bool

	ctx    context.Context // ends at the exit, and with endRun
	cancel context.CancelFunc
	exit   atomic.Pointer[runtime.End] // set by the watcher
	exited context.Context             // ends at an exit before endRun
}

// watch begins a run, and triggers a reconciliation when the container exits.
func (r *runner) watch() *run {
	r.endRun()
	ctx, cancel := context.WithCancel(r.ctx)
	exited, reportExit := context.WithCancel(context.Background())
	current := &run{ctx: ctx, cancel: cancel, exited: exited}
	r.run = current
	r.cleanup.unplugged = false
	r.report(eventStarted)
	r.spawn(func(context.Context) {
		defer cancel()
		for ctx.Err() == nil {
			end, err := r.cfg.Runtime.Wait(ctx, r.id)
			if err == nil {
				current.exit.Store(&end)
				if ctx.Err() == nil {
					reportExit()
				}
				r.set.triggerExisting(r.id)
				return
			}
			if ctx.Err() == nil {
				r.cfg.Log.Warn("cannot wait for a container to exit; retrying", "id", r.id, "err", err)
				wait.Sleep(ctx, retryInterval)
			}
		}
	})
	return current
}

// endRun forgets the current run, so that its exit does not count as the guest's own.
func (r *runner) endRun() {
	if r.run != nil {
		r.run.cancel()
		r.run = nil
		r.report(eventInterrupted)
	}
}

// exitEvent describes the exit of the watched container; the zero value if there is none, or it still runs.
func (r *runner) exitEvent(restarts bool) event {
	if r.run == nil {
		return event{}
	}
	switch end := r.run.exit.Load(); {
	case end == nil:
		return event{}
	case end.Reboot:
		return event{kind: eventRebooted}
	case end.Killed || end.Cause != "":
		return event{kind: eventCrashed, cause: cmp.Or(end.Cause, "it was killed"), restarts: restarts}
	}
	return event{kind: eventPoweredOff, restarts: restarts}
}

// retryAfter schedules a reconciliation in place of any that is scheduled.
func (r *runner) retryAfter(d time.Duration) {
	if r.retry != nil {
		r.retry.Stop()
	}
	r.retry = time.AfterFunc(d, func() { r.set.triggerExisting(r.id) })
}

// A runnerSet has the runners by instance ID, and schedules their reconciliation.
type runnerSet struct {
	host *host
	// slots limits concurrent reconciliations.
	slots *allowance.Limiter
	// startDue wakes the autostart loop.
	startDue controller.Signal
	// startAtOnce is Service.startAtOnce.
	startAtOnce func(id string)
	// quorumLost wakes Service.watchQuorum.
	quorumLost controller.Signal
	// enabled is set by Service.Run. synced is set after its first linearizable read, when the local view has everything
	// that the previous daemon has written, or after that read has failed.
	enabled, synced atomic.Bool

	mu   sync.Mutex
	byID map[string]*runner
}

func newRunnerSet(h *host) *runnerSet {
	return &runnerSet{
		host: h, slots: &allowance.Limiter{Total: parallelism}, byID: map[string]*runner{},
		startDue: controller.NewSignal(), quorumLost: controller.NewSignal(),
	}
}

// get returns the runner of an instance, and creates it if necessary. The caller holds s.mu.
func (s *runnerSet) get(id string) *runner {
	if s.byID[id] == nil {
		s.byID[id] = &runner{host: s.host, set: s, id: id}
	}
	return s.byID[id]
}

// trigger schedules a reconciliation of an instance, after any operation in progress. It does not block.
func (s *runnerSet) trigger(id string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	r := s.get(id)
	r.dirty = true
	s.schedule(r)
}

// triggerExisting is trigger for an instance whose runner may have retired, and then has nothing left to do.
func (s *runnerSet) triggerExisting(id string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if r := s.byID[id]; r != nil {
		r.dirty = true
		s.schedule(r)
	}
}

// schedule starts a due reconciliation if the lock is free and no request waits for it. The caller holds s.mu.
func (s *runnerSet) schedule(r *runner) {
	if r.dirty && !r.queued && r.op == nil && r.waiting == 0 && s.enabled.Load() {
		r.queued = true
		s.host.spawn(func(ctx context.Context) { s.reconcileQueued(ctx, r) })
	}
}

// reconcileQueued reconciles an instance when a slot is free. It takes the lock only then, so that no request waits for
// other instances.
func (s *runnerSet) reconcileQueued(ctx context.Context, r *runner) {
	freeSlot, err := s.slots.Wait(ctx, "")
	if err != nil {
		return
	}
	defer freeSlot()

	op := newOperation(opReconcile)
	s.mu.Lock()
	r.queued = false
	if r.op != nil || r.waiting > 0 { // a request came first, and schedules again when it ends
		s.mu.Unlock()
		return
	}
	r.op, r.dirty = op, false
	s.mu.Unlock()

	idle := r.reconcile(ctx, freeSlot)

	s.mu.Lock()
	defer s.mu.Unlock()
	s.unlock(r, nil)
	if idle && !r.dirty && r.waiting == 0 {
		delete(s.byID, r.id)
	}
}
