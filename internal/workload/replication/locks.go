package replication

import (
	"context"
	"errors"
	"time"

	"incusd/internal/base/lock"
	"incusd/internal/state"
)

// cleanupWait is how long a move waits for its target to delete the data of a former replica.
const cleanupWait = 30 * time.Second

// errInterrupted ends a round whose instance is needed for something else. It is not reported as a failure.
var errInterrupted = errors.New("the round was interrupted by another operation on the instance")

// locks orders all work on the checkpoints of each instance on this member.
type locks struct{ table lock.Table }

// lockForRound takes an instance's lock, and returns a context that ends when preempt is called for it.
func (l *locks) lockForRound(ctx context.Context, id string) (_ context.Context, unlock func(), err error) {
	return l.lockInterruptibly(ctx, id, false)
}

// lockForVerification is lockForRound for a second lock of the instance, which does not delay its rounds. If preempt is set, it
// interrupts the verification in progress.
func (l *locks) lockForVerification(ctx context.Context, id string, preempt bool) (_ context.Context, unlock func(), err error) {
	return l.lockInterruptibly(ctx, id+"/verify", preempt)
}

// lockForSeeds is lockForRound for a third lock of the instance, which does not delay its interim rounds. It is taken before the
// instance's lock.
func (l *locks) lockForSeeds(ctx context.Context, id string) (_ context.Context, unlock func(), err error) {
	return l.lockInterruptibly(ctx, seedKey(id), false)
}

func seedKey(id string) string { return id + "/seed" }

func (l *locks) lockInterruptibly(ctx context.Context, key string, preempt bool) (_ context.Context, unlock func(), err error) {
	held, cancel := context.WithCancelCause(ctx)
	release, err := l.table.Wait(ctx, key, lock.Request{Mode: lock.Exclusive, Preempt: preempt, Interrupt: func() { cancel(errInterrupted) }})
	if err != nil {
		cancel(nil)
		return nil, nil, err
	}
	return held, func() { cancel(nil); release() }, nil
}

// lock takes an instance's lock after any round in progress.
func (l *locks) lock(ctx context.Context, id string) (unlock func(), err error) {
	return l.lockFirmly(ctx, id, false)
}

// lockFirmly takes an instance's lock, and interrupts a seed. The next seed waits for that lock.
func (l *locks) lockFirmly(ctx context.Context, id string, preempt bool) (unlock func(), err error) {
	unlock, err = l.table.Wait(ctx, id, lock.Request{Mode: lock.Exclusive, Preempt: preempt})
	if err != nil {
		return nil, err
	}
	unlockSeeds, err := l.table.Wait(ctx, seedKey(id), lock.Request{Mode: lock.Exclusive, Preempt: true})
	if err != nil {
		unlock()
		return nil, err
	}
	unlockSeeds()
	return unlock, nil
}

// preempt is lock that interrupts the round and the verification in progress.
func (l *locks) preempt(ctx context.Context, id string) (unlock func(), err error) {
	_, unlock, err = l.lockForVerification(ctx, id, true)
	if err != nil {
		return nil, err
	}
	unlock()
	return l.lockFirmly(ctx, id, true)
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
