package replication

import (
	"context"
	"errors"
	"sync"
	"time"

	"incusd/internal/state"
)

// cleanupWait is how long a move waits for its target to delete the data of a former replica.
const cleanupWait = 30 * time.Second

// errInterrupted ends a round whose instance is needed for something else. It is not reported as a failure.
var errInterrupted = errors.New("the round was interrupted by another operation on the instance")

// locks orders all work on the checkpoints of each instance on this member.
type locks struct {
	mu   sync.Mutex
	held map[string]*heldLock
}

type heldLock struct {
	released chan struct{}
	// interrupt ends the round that holds the lock; nil for other work.
	interrupt context.CancelCauseFunc
}

// lockForRound takes an instance's lock, and returns a context that ends when preempt is called for it.
func (l *locks) lockForRound(ctx context.Context, id string) (_ context.Context, unlock func(), err error) {
	return l.acquireInterruptible(ctx, id, false)
}

// lockForVerification is lockForRound for a second lock of the instance, which does not delay its rounds. If preempt is set, it
// interrupts the verification in progress.
func (l *locks) lockForVerification(ctx context.Context, id string, preempt bool) (_ context.Context, unlock func(), err error) {
	return l.acquireInterruptible(ctx, id+"/verify", preempt)
}

func (l *locks) acquireInterruptible(ctx context.Context, key string, preempt bool) (_ context.Context, unlock func(), err error) {
	ctx, cancel := context.WithCancelCause(ctx)
	release, err := l.acquire(ctx, key, preempt, cancel)
	if err != nil {
		cancel(nil)
		return nil, nil, err
	}
	return ctx, func() { cancel(nil); release() }, nil
}

// lock takes an instance's lock after any round in progress, and preempt interrupts that round and any verification.
func (l *locks) lock(ctx context.Context, id string) (unlock func(), err error) {
	return l.acquire(ctx, id, false, nil)
}

func (l *locks) preempt(ctx context.Context, id string) (unlock func(), err error) {
	_, unlock, err = l.lockForVerification(ctx, id, true)
	if err != nil {
		return nil, err
	}
	unlock()
	return l.acquire(ctx, id, true, nil)
}

func (l *locks) acquire(ctx context.Context, id string, preempt bool, interrupt context.CancelCauseFunc) (unlock func(), err error) {
	own := &heldLock{released: make(chan struct{}), interrupt: interrupt}
	for {
		l.mu.Lock()
		other := l.held[id]
		if other == nil {
			l.held[id] = own
		}
		l.mu.Unlock()
		if other == nil {
			return func() {
				l.mu.Lock()
				defer l.mu.Unlock()
				delete(l.held, id)
				close(own.released)
			}, nil
		}
		if preempt && other.interrupt != nil {
			other.interrupt(errInterrupted)
		}
		select {
		case <-other.released:
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
}

// PauseRounds interrupts this member's part of a round or a verification of an instance, and waits for the end of both. No round
// begins until resume is called.
func (s *Replicas) PauseRounds(ctx context.Context, instance string) (resume func(), err error) {
	return s.locks.preempt(ctx, instance)
}

// AwaitLeftovers waits until a member has cleaned up after the replica of an instance or a custom volume, or is offline. It
// gives up after cleanupWait.
func (s *Service) AwaitLeftovers(ctx context.Context, parent, member string) {
	s.await(ctx, cleanupWait, func(view *state.View) bool {
		return !view.HasReplicaLeftovers(parent, member) || !isOnline(view, member)
	})
}
