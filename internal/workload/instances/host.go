package instances

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"incusd/api"
	"incusd/internal/base/lock"
	"incusd/internal/state"
	"incusd/internal/workload/health"
)

const (
	// operationTimeout bounds a start, a configuration change and each step of a reconciliation.
	operationTimeout = 2 * time.Minute
	// seedTimeout bounds the copy into an application's empty volumes before a start.
	seedTimeout = 24 * time.Hour
	// cleanupTimeout bounds a kill, and the cleanup after an operation whose context may have ended.
	cleanupTimeout = time.Minute
	// retryInterval is the delay before a failed reconciliation is repeated.
	retryInterval = 5 * time.Second
	// parallelism is how many instances are reconciled or started at the same time.
	parallelism = 16
)

// A host is the access to the store, the runtime and the pools that all parts of the package share.
type host struct {
	cfg Config
	// shuttingDown stops all starts and all reconciliation.
	shuttingDown atomic.Bool
	// expectsShutdown suspends the stops for an evacuation.
	expectsShutdown atomic.Bool
	// locks serializes allocations among instances.
	locks   lock.Mutex
	journal *journal
	merged  mergedViewCache
	health  *health.Monitor
	// outages has, by instance ID, what keeps a wanted container from starting.
	outages lock.Map[string]
	// bootPending has the instances whose rows lack the effect of boot.autostart, by ID.
	bootPending lock.Map[bool]
	// mounted has, by instance ID, the custom volumes that this daemon has given to running containers. The rows are not
	// enough: they lag behind an update, and run ahead of a profile change.
	mounted  lock.Map[[]string]
	sessions fileSessions
	// entries orders the starts of commands in a container, which share its lock, and the freezes for copies. The key is the
	// instance's ID.
	entries lock.Table
	// probing has the instances in which the command of a health check runs.
	probing lock.Map[bool]
	// replacing serializes finishReplacement, by the volume's ID.
	replacing lock.Mutex
	// seeding serializes seedVolume, by the volume's ID. A start waits for it without the timeout of a lock.Fill.
	seeding lock.Mutex

	// ctx ends with Service.Run, which then waits for the goroutines in tasks. mu orders spawn before that wait.
	ctx    context.Context
	cancel context.CancelFunc
	mu     sync.Mutex
	tasks  sync.WaitGroup
}

func newHost(cfg Config) *host {
	h := &host{cfg: cfg, journal: openJournal(cfg.Records, cfg.Log)}
	h.ctx, h.cancel = context.WithCancel(context.Background())
	return h
}

// spawn runs f in a goroutine, unless the host is closed.
func (h *host) spawn(f func(ctx context.Context)) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.ctx.Err() == nil {
		h.tasks.Go(func() { f(h.ctx) })
	}
}

// close cancels all goroutines and waits for them.
func (h *host) close() {
	h.mu.Lock()
	h.cancel()
	h.mu.Unlock()
	h.tasks.Wait()
}

// find returns any member's instance from a linearizable read. It fails with api.NotFound.
func (h *host) find(ctx context.Context, id string) (*state.View, *state.Instance, error) {
	view, err := h.cfg.Store.Read(ctx)
	if err != nil {
		return nil, nil, err
	}
	i, ok := view.Instance(id)
	if !ok || i.Phase == state.InstanceDeleting {
		return nil, nil, errNotFound()
	}
	return view.View, i, nil
}

// findOwned is find for an instance that this member is about to act on. It also fails with api.NotOwner.
func (h *host) findOwned(ctx context.Context, id string) (*state.View, *state.Instance, error) {
	view, i, err := h.find(ctx, id)
	if err == nil {
		err = h.checkOwned(view, i)
	}
	return view, i, err
}

// ownedRow is findOwned right after a successful proposal, when the local view is as recent as a linearizable read.
func (r *runner) ownedRow() (*state.View, *state.Instance, error) {
	view := r.cfg.Store.Local().View
	i, _ := view.Instance(r.id)
	return view, i, r.checkOwned(view, i)
}

// checkOwned refuses an instance that is nil, is being deleted, or belongs to another member.
func (h *host) checkOwned(view *state.View, i *state.Instance) error {
	switch {
	case i == nil || i.Phase == state.InstanceDeleting:
		return errNotFound()
	case view.OwnedByOther(i, h.cfg.Store.ID()):
		return api.Errorf(api.NotOwner, "Instance %q belongs to another cluster member", i.Name)
	}
	return nil
}

func errNotFound() error { return api.Errorf(api.NotFound, "Instance not found") }

// status returns the status of a container, whose name in the runtime is the ID of its instance.
func (h *host) status(id string) (api.StatusCode, error) {
	now, err := h.cfg.Runtime.State(id)
	return now.Status, err
}

// isActive reports whether a container with this status has processes, or is about to.
func isActive(status api.StatusCode) bool { return status != api.Stopped && status != api.Stopping }

// cleanupContext returns a context for work that must be done even if ctx has ended.
func cleanupContext(ctx context.Context) (context.Context, context.CancelFunc) {
	return context.WithTimeout(context.WithoutCancel(ctx), cleanupTimeout)
}
