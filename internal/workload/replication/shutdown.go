package replication

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"incusd/api"
	"incusd/internal/base/wait"
	"incusd/internal/state"
)

const (
	// lastRoundsTimeout limits the rounds at a shutdown. TimeoutStopSec in incus.service includes it.
	lastRoundsTimeout = 3 * time.Minute
	// lastRoundAttempts is how often a last round is tried while another operation, such as an aborted move, is in its way.
	lastRoundAttempts = 10
	// quorumTimeout is how long the last rounds wait for a quorum, which allows for an election.
	quorumTimeout = 10 * time.Second
)

// A Releaser runs the last round of an instance, returns its error, and passes the instance on; see failover.Owner.Release.
type Releaser func(ctx context.Context, id string, lastRound func() error) error

// SendLastRounds runs a round of each instance of this member after a shutdown has stopped the containers, so that a later
// promotion loses nothing. It gives up on a holder that is unreachable, without a quorum, and after lastRoundsTimeout. It logs the
// instances whose round has failed.
func (s *Service) SendLastRounds(ctx context.Context, progress func(string), release Releaser) {
	view := s.cfg.Store.Local()
	byReceiver, count := map[string][]*state.Instance{}, 0
	for _, r := range view.ReplicationsOn(s.cfg.Store.ID()) {
		if i, ok := view.Instance(r.Instance); ok && r.Owner == s.cfg.Store.ID() && r.Holder != "" {
			r, _ = lastRoundKind(view.View, r.Instance).rowFor(view.View, r)
			byReceiver[r.Receiver()] = append(byReceiver[r.Receiver()], i)
			count++
		}
	}
	if count == 0 {
		return
	}
	progress(fmt.Sprintf("Sending the last round of each replicated instance (%d)", count))
	ctx, cancel := context.WithTimeoutCause(ctx, lastRoundsTimeout, fmt.Errorf("the rounds have taken more than %v", lastRoundsTimeout))
	defer cancel()
	var receivers sync.WaitGroup
	for receiver, all := range byReceiver {
		receivers.Go(func() { s.sendLastRoundsTo(ctx, receiver, all, release) })
	}
	receivers.Wait()
}

// lastRoundKind prefers the holder, because the next holder may lack most of the data.
func lastRoundKind(view *state.View, id string) RoundKind {
	if r, ok := view.Replication(id); ok && view.HasInterimRounds(r) {
		return roundInterim
	}
	return ""
}

// sendLastRoundsTo sends the instances that the shutdown has stopped first, because they have the unreplicated writes.
func (s *Service) sendLastRoundsTo(ctx context.Context, receiver string, all []*state.Instance, release Releaser) {
	ctx, giveUp := context.WithCancelCause(ctx)
	var watcher sync.WaitGroup
	defer watcher.Wait()
	defer giveUp(nil)
	watcher.Go(func() { giveUp(s.awaitLoss(ctx, receiver)) })
	for _, wasRunning := range []bool{true, false} {
		var rounds sync.WaitGroup
		for _, i := range all {
			if i.Running != wasRunning {
				continue
			}
			rounds.Go(func() {
				err := release(ctx, i.ID, func() error {
					err := s.lastRound(ctx, i.ID)
					if errors.Is(err, api.MemberOffline) { // the others would wait for the same timeout
						giveUp(err)
					}
					if err != nil {
						return cmp.Or(context.Cause(ctx), err)
					}
					return nil
				})
				if err != nil {
					s.cfg.Log.Warn("cannot send the last round; the replica lacks the latest writes",
						"instance", i.Name, "project", i.Project, "err", err)
				}
			})
		}
		rounds.Wait()
	}
}

// awaitLoss blocks until the quorum is lost, a receiver is offline, or ctx ends, and returns which.
func (s *Service) awaitLoss(ctx context.Context, receiver string) error {
	for ctx.Err() == nil {
		view, err := s.cfg.ReadWithin(ctx, quorumTimeout)
		if err != nil {
			return err
		}
		if !isOnline(view.View, receiver) {
			return ErrHolderOffline(view.MemberName(receiver))
		}
		wait.Sleep(ctx, time.Second)
	}
	return ctx.Err()
}

// lastRound waits for a round in progress, whose data it builds on, but interrupts a verification.
func (s *Service) lastRound(ctx context.Context, id string) error {
	_, unlock, err := s.locks.lockForVerification(ctx, id, true)
	if err != nil {
		return err
	}
	unlock()
	for range lastRoundAttempts {
		_, _, err = s.round(ctx, id, roundOptions{kind: lastRoundKind(s.cfg.Store.Local().View, id)})
		if r, ok := s.cfg.Store.Local().Replication(id); !ok || r.Owner != s.cfg.Store.ID() {
			return nil // it has moved away, or has been deleted
		}
		if !errors.Is(err, errInterrupted) && !errors.Is(err, api.Conflict) {
			break
		}
		wait.Sleep(ctx, time.Second)
	}
	return err
}
