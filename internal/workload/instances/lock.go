package instances

import (
	"context"
	"slices"
	"sync/atomic"

	"incusd/internal/server/operations"
	"incusd/internal/state"
)

// Names of operations. Those of requests appear in the error for a busy instance.
const (
	opCreate   = "create"
	opStart    = "start"
	opStop     = "stop"
	opRestart  = "restart"
	opFreeze   = "freeze"
	opUnfreeze = "unfreeze"
	opUpdate   = "update"
	opRename   = "rename"
	opDelete   = "delete"
	opDiscard  = "discard"
	opForget   = "forget"
	opRebuild  = "rebuild"
	opRefill   = "refill"
	opRefresh  = "refresh"
	opCopy     = "copy"
	opPublish  = "publish"
	opSnapshot = "snapshot"
	opRestore  = "restore"
	opMove     = "move"
	opArrive   = "arrive"
	opPersist  = "persist"

	opImageUpdate = "image update"

	// The daemon's own operations.
	opReconcile = "reconcile"
	opAutostart = "autostart"
	opReplicate = "replicate"
)

// An operation holds the lock of a runner.
type operation struct {
	// unleased says that the request may run a replicated instance without a lease or a quorum.
	unleased bool
	name     string
	done     chan struct{} // closed when the lock is released
	err      error         // valid after done is closed

	// forced ends when a forced stop supersedes the operation, which then kills the container instead of waiting for it.
	forced    context.Context
	forcedBy  atomic.Pointer[stopOrder]
	setForced context.CancelFunc
	// request is the API operation that waits for this one, or nil.
	request *operations.Op
	// expired ends with the timeout of a later request that shares the operation's shutdown.
	expired context.Context
	expire  context.CancelFunc
	// expirable says that the operation has begun a shutdown that obeys expired.
	expirable atomic.Bool
	// starting and halting say that the operation is starting the container, or waiting for it to shut down.
	starting, halting atomic.Bool
	// departed says that a move has stopped the container, and expects another member to become the owner.
	departed atomic.Bool
	// launch says that the start follows the creation, which may have set the desired state already.
	launch bool

	// copies is the state of opCopy, which several requests can hold at once.
	copies copies
	// rounds is the state of opMove, which rounds of replication can join.
	rounds moveRounds
}

func newOperation(name string) *operation {
	op := &operation{name: name, done: make(chan struct{})}
	op.forced, op.setForced = context.WithCancel(context.Background())
	op.expired, op.expire = context.WithCancel(context.Background())
	return op
}

// force supersedes the operation with a stop that kills.
func (op *operation) force(by stopOrder) {
	op.forcedBy.CompareAndSwap(nil, &by)
	op.setForced()
}

// isBackground reports whether the daemon may begin the operation by itself. Requests wait for those instead of failing.
func (op *operation) isBackground() bool {
	return op.copies.brief || slices.Contains([]string{opReconcile, opAutostart, opSnapshot, opArrive, opReplicate}, op.name)
}

// wait returns the operation's result when it has ended.
func (op *operation) wait(ctx context.Context) error {
	select {
	case <-op.done:
		return op.err
	case <-ctx.Done():
		return ctx.Err()
	}
}

func errBusy(holder *operation) error { return state.ErrInstanceBusy(holder.name) }

// lock tries to make op the holder of an instance's lock. It waits for each holder that waitFor accepts, and otherwise
// returns that holder. waitFor runs under s.mu. lock fails only with the error of ctx.
func (s *runnerSet) lock(ctx context.Context, id string, op *operation, waitFor func(holder *operation) bool) (r *runner, holder *operation, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	r = s.get(id)
	for r.op != nil {
		holder := r.op
		if !waitFor(holder) {
			return r, holder, nil
		}
		r.waiting++
		s.mu.Unlock()
		_ = holder.wait(ctx)
		s.mu.Lock()
		r.waiting--
		if ctx.Err() != nil {
			r.dirty = true // a reconciliation may have yielded to op
			s.schedule(r)
			return r, nil, ctx.Err()
		}
	}
	r.op, op.request = op, operations.FromContext(ctx)
	return r, op, nil
}

// unlock ends the operation that holds the lock. The caller holds s.mu.
func (s *runnerSet) unlock(r *runner, result error) {
	op := r.op
	op.err, r.op = result, nil
	close(op.done)
	s.schedule(r)
}

// release ends a request, and schedules a reconciliation of whatever it has left.
func (s *runnerSet) release(r *runner, result error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	r.dirty = true
	s.unlock(r, result)
}

// continueAs ends the operation that holds the lock, and passes the lock to a new one before anything else can take it.
func (r *runner) continueAs(name string) {
	r.set.mu.Lock()
	defer r.set.mu.Unlock()
	close(r.op.done)
	r.op = newOperation(name)
}

// do runs f as a user's request, after any background operation. During another request it fails with api.Conflict,
// except that a second start, stop, restart or delete shares the result of the first.
func (s *runnerSet) do(ctx context.Context, id, name string, f func(r *runner) error) error {
	return s.doAfter(ctx, id, name, (*operation).isBackground, f)
}

// doAfter is do with another choice of the holders to wait for.
func (s *runnerSet) doAfter(ctx context.Context, id, name string, waitFor func(holder *operation) bool, f func(r *runner) error) (err error) {
	op := newOperation(name)
	r, holder, err := s.lock(ctx, id, op, waitFor)
	switch {
	case err != nil:
		return err
	case holder == op:
		defer func() { s.release(r, err) }()
		return f(r)
	case holder.name == name && slices.Contains([]string{opStart, opStop, opRestart, opDelete}, name):
		return holder.wait(ctx)
	}
	return errBusy(holder)
}

// holder returns the operation in progress on an instance, or nil.
func (s *runnerSet) holder(id string) *operation {
	s.mu.Lock()
	defer s.mu.Unlock()
	if r := s.byID[id]; r != nil {
		return r.op
	}
	return nil
}

// IsBusy reports whether a request holds an instance of this member for something other than its shutdown, as an export does.
func (s *Service) IsBusy(id string) bool {
	op := s.runners.holder(id)
	s.runners.mu.Lock() // it guards op.copies
	defer s.runners.mu.Unlock()
	return op != nil && !op.isBackground() && !op.halting.Load() && op.name != opStop
}

// yield reports whether a request waits for the lock. If so, the reconciliation is due again after that request.
func (r *runner) yield() bool {
	r.set.mu.Lock()
	defer r.set.mu.Unlock()
	r.dirty = r.dirty || r.waiting > 0
	return r.waiting > 0
}
