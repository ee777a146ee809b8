package instances

import (
	"context"
	"fmt"
	"sync"
	"time"

	"incusd/api"
	"incusd/internal/base/lock"
	"incusd/internal/base/wait"
	"incusd/internal/host/runtime"
	"incusd/internal/host/storage"
	"incusd/internal/state"
)

const (
	// freezeTimeout bounds the freezing of a container for a copy.
	freezeTimeout = 30 * time.Second
	// thawTimeout is how long a command or a file session waits for the end of such a freeze.
	thawTimeout = 10 * time.Minute
)

// copies counts the requests that share an opCopy.
type copies struct {
	readers  int // guarded by runnerSet.mu
	freezers int // those that need the container frozen; guarded by host.locks under the instance's ID
	// brief says that all readers are captures, which end without waiting for a client. It is guarded by runnerSet.mu.
	brief bool
	// admit lets commands enter the container again. It is set while there are freezers.
	admit func()
}

// joinCopy adds a reader to op if it is a copy, and reports whether it is. The caller holds runnerSet.mu.
func (op *operation) joinCopy() bool {
	if op.name == opCopy {
		op.copies.readers++
	}
	return op.name == opCopy
}

// A readLock lets a copy read an instance's root volume. It excludes every operation but other copies and profile changes.
type readLock struct {
	r      *runner
	op     *operation
	frozen bool
	once   sync.Once
}

// readLock takes an instance's lock for a copy, after any background operation. It fails with api.Conflict during
// another kind of request.
func (s *runnerSet) readLock(ctx context.Context, id string) (*readLock, error) {
	return s.readLockAfter(ctx, id, false, (*operation).isBackground)
}

// captureLock is readLock for a capture. It waits for every kind of operation, and requests wait for it.
func (s *runnerSet) captureLock(ctx context.Context, id string) (*readLock, error) {
	waiting, cancel := context.WithTimeout(ctx, volumeUserTimeout)
	defer cancel()
	l, err := s.readLockAfter(waiting, id, true, func(*operation) bool { return true })
	if err != nil && ctx.Err() == nil {
		return nil, api.Errorf(api.Conflict, "The instance has been busy with another operation for %v", volumeUserTimeout).
			WithHint("see incus operation list")
	}
	return l, err
}

// readLockAfter is readLock with another choice of the holders to wait for. brief is as in copies.
func (s *runnerSet) readLockAfter(ctx context.Context, id string, brief bool, waitFor func(holder *operation) bool) (*readLock, error) {
	op := newOperation(opCopy)
	op.copies.readers = 1
	op.copies.brief = brief
	r, holder, err := s.lock(ctx, id, op, func(holder *operation) bool {
		if !holder.joinCopy() {
			return waitFor(holder)
		}
		holder.copies.brief = holder.copies.brief && brief
		return false
	})
	switch {
	case err != nil:
		return nil, err
	case holder.name != opCopy:
		return nil, errBusy(holder)
	}
	return &readLock{r: r, op: holder}, nil
}

// quiesce freezes a running container if its root volume cannot be captured atomically.
func (l *readLock) quiesce(ctx context.Context, pool storage.Pool, root storage.Volume) error {
	if !l.r.cfg.Volumes.NeedsFreeze(pool, root) {
		return nil
	}
	return l.freezeActive(ctx)
}

// freeze freezes the container until every copy that needs that has ended. One that a user has frozen is left as it is.
func (l *readLock) freeze(ctx context.Context) error {
	defer l.r.locks.Lock(l.r.id)()
	if l.op.copies.freezers == 0 {
		if now, err := l.r.cfg.Runtime.State(l.r.id); err != nil || now.Status == api.Frozen && !now.Suspended { // a suspension may end at any time
			return err
		}
		admit, err := l.r.hold(ctx, l.r.id)
		if err != nil {
			return err
		}
		l.op.copies.admit = admit
	}
	l.frozen = true
	l.op.copies.freezers++
	return nil
}

// hold freezes a container once the commands that are entering it have started. Further ones wait until admit is called.
func (h *host) hold(ctx context.Context, id string) (admit func(), err error) {
	waiting, cancel := context.WithTimeout(ctx, operationTimeout)
	defer cancel()
	admit, err = h.entries.Wait(waiting, id, lock.Request{Mode: lock.Exclusive})
	if err != nil {
		return nil, fmt.Errorf("wait for commands to start in the container: %w", err)
	}
	ctx, cancel = context.WithTimeout(ctx, freezeTimeout)
	defer cancel()
	if err := h.cfg.Runtime.Hold(ctx, id); err != nil {
		admit()
		return nil, err
	}
	return admit, nil
}

// awaitThaw waits while a copy or a replication round has a container frozen, and returns its state. No such freeze begins until
// entered is called.
func (h *host) awaitThaw(ctx context.Context, i *state.Instance) (now runtime.State, entered func(), err error) {
	tooLong := api.Errorf(api.Conflict, "Instance %q has been frozen for a copy or a replication round for %v", i.Name, thawTimeout).
		WithHint("see incus operation list; try again when it has ended")
	ctx, cancel := context.WithTimeoutCause(ctx, thawTimeout, tooLong)
	defer cancel()
	for ctx.Err() == nil {
		entered, err = h.entries.Wait(ctx, i.ID, lock.Request{Mode: lock.Shared})
		if err != nil {
			return now, nil, err
		}
		now, err = h.cfg.Runtime.State(i.ID)
		if err == nil && !now.FrozenByDaemon {
			return now, entered, nil
		}
		entered()
		if err != nil {
			return now, nil, err
		}
		wait.Sleep(ctx, 20*time.Millisecond) // the reconciler thaws what a crash or a failed thaw has left frozen
	}
	return now, nil, context.Cause(ctx)
}

// unlock ends the copy's access. It may be called more than once.
func (l *readLock) unlock() {
	l.once.Do(func() {
		r := l.r
		l.thaw()
		l.op.leaveMove()
		r.set.mu.Lock()
		defer r.set.mu.Unlock()
		l.op.copies.readers--
		if l.op.copies.readers == 0 {
			r.dirty = true
			r.set.unlock(r, nil)
		}
	})
}

// thaw undoes freeze, if that has had an effect.
func (l *readLock) thaw() {
	if !l.frozen {
		return
	}
	l.frozen = false
	r := l.r
	defer r.locks.Lock(r.id)()
	l.op.copies.freezers--
	if l.op.copies.freezers > 0 {
		return
	}
	defer l.op.copies.admit()
	if err := r.cfg.Runtime.Release(r.id); err != nil {
		r.cfg.Log.Warn("cannot thaw a container after a copy; retrying", "id", r.id, "err", err)
		r.cleanup.thawed = false
	}
}
