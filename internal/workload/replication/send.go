package replication

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"time"

	"incusd/api"
	"incusd/internal/base/wait"
	"incusd/internal/host/storage"
	"incusd/internal/peer"
	"incusd/internal/state"
	"incusd/internal/workload/transferconn"
)

const (
	// dialTimeout bounds the opening of a round, and commitTimeout the wait for its commit.
	dialTimeout   = 30 * time.Second
	commitTimeout = 30 * time.Second
	// maxRetryDelay bounds the delay after a failed round.
	maxRetryDelay = time.Minute
	// maxFullDelay bounds the delay after a round that did not fit.
	maxFullDelay = 30 * time.Minute
	// returnTimeout is how long Sync waits for the leader to notice a holder that has just returned.
	returnTimeout = 10 * time.Second
	// readyTimeout is how long Sync waits for a holder to be chosen, or to finish a cleanup.
	readyTimeout = time.Minute
	// restrictedSyncInterval is the least time between two requested rounds of an instance in a restricted project.
	restrictedSyncInterval = 10 * time.Second
)

// scheduledRound runs a round, and returns when the next one is due.
func (s *Service) scheduledRound(ctx context.Context, r *state.Replication, kind RoundKind) (due time.Time, err error) {
	_, took, err := s.round(ctx, r.Instance, roundOptions{kind: kind})
	now := time.Now()
	if errors.Is(err, errInterrupted) {
		return now.Add(time.Second), nil
	} else if err != nil {
		return now.Add(max(min(r.Interval, maxRetryDelay), min(took, r.Interval), fullDelay(err, took))), err
	}
	return nextRound(now, r.Interval, took), nil
}

// fullDelay returns the least delay after a round that has failed with err. A round that does not fit leaves the containers of its
// receiver only their reserve, so such rounds may take a tenth of the time.
func fullDelay(err error, took time.Duration) time.Duration {
	if !errors.Is(err, api.DiskFull) {
		return 0
	}
	return min(10*took, maxFullDelay)
}

// nextRound returns the next multiple of the interval, so that a member's rounds coincide and share their commits. It leaves a
// pause of at least as long as the last round took, or one interval, so that slow rounds do not run back to back.
func nextRound(now time.Time, interval, took time.Duration) time.Time {
	earliest := now.Add(min(took, interval))
	return earliest.Add(interval - earliest.Sub(earliest.Truncate(interval)))
}

// Sync runs a round of an instance of this member. When it returns nil, the holder has all writes from before the call.
func (s *Service) Sync(ctx context.Context, id string, progress func(string)) error {
	if err := s.forgetFailedTakeover(ctx, id); err != nil {
		return err
	}
	s.prepareRequest(ctx, id)
	_, _, err := s.round(ctx, id, roundOptions{progress: progress})
	if errors.Is(err, errInterrupted) {
		return api.Errorf(api.Conflict, "The round was interrupted by another operation on the instance").WithHint("see incus replica list, then try again")
	}
	return err
}

// CompleteReplica runs a round of an instance of this member unless the receiver has all its volumes and snapshots.
func (s *Service) CompleteReplica(ctx context.Context, id string, progress func(string)) error {
	view := s.cfg.Store.Local()
	r, ok := view.Replication(id)
	if !ok {
		return nil
	}
	if i, _ := view.Instance(id); r.NextHolder == "" && r.Last != nil && r.Last.Content.Equal(view.ReplicaContentOf(i)) {
		return nil
	}
	_, _, err := s.round(ctx, id, roundOptions{progress: progress})
	return err
}

// prepareRequest waits until a requested round or verification can begin, and reports whether its project is restricted.
func (s *Service) prepareRequest(ctx context.Context, id string) (restricted bool) {
	s.await(ctx, returnTimeout, func(view *state.View) bool {
		r, ok := view.Replication(id)
		return !ok || r.Holder == "" || isOnline(view, r.Receiver())
	})
	s.await(ctx, readyTimeout, func(view *state.View) bool {
		r, ok := view.Replication(id)
		if !ok || r.Owner != s.cfg.Store.ID() {
			return true
		}
		g := newGrouping(view, r.Owner)
		g.mayRegroup = false // another replica may be first
		holder, _ := s.chooseHolder(view, r, false, g)
		settled := holder == r.Receiver() || view.CheckNotMoving(id) != nil // a move delays the choice
		return settled && (!isOnline(view, r.Receiver()) || view.CheckRound(r) == nil || view.CheckRoundPools(r) != nil)
	})
	view := s.cfg.Store.Local()
	if i, ok := view.Instance(id); ok && view.IsRestricted(i.Project) {
		s.throttle(ctx, id)
		return true
	}
	return false
}

// throttle waits until a requested round of an instance may begin.
func (s *Service) throttle(ctx context.Context, id string) {
	for ctx.Err() == nil {
		s.mu.Lock()
		maps.DeleteFunc(s.synced, func(_ string, at time.Time) bool { return time.Since(at) >= restrictedSyncInterval })
		last, recent := s.synced[id]
		if !recent {
			s.synced[id] = time.Now()
		}
		s.mu.Unlock()
		if !recent {
			return
		}
		wait.Sleep(ctx, time.Until(last.Add(restrictedSyncInterval)))
	}
}

// committedRound sends a round under the instance's lock, waits for its commit, and deletes the earlier checkpoints.
func (s *Service) committedRound(ctx context.Context, id string, o roundOptions) (result storage.Round, took time.Duration, err error) {
	ctx, unlock, err := s.locks.lockForRound(ctx, id)
	if err != nil {
		return result, 0, err
	}
	defer unlock()
	defer func() { err = interrupted(ctx, err) }()
	if o.seeds != nil { // no interim round can delete their checkpoints any more
		o.seeds.Release()
	}
	free, err := s.takeSlot(ctx, id)
	if err != nil {
		return result, 0, err
	}
	begun := time.Now()
	r, out, result, err := s.send(ctx, id, o)
	free()
	took = time.Since(begun)
	if err == nil {
		err = s.awaitCommit(ctx, r, result.Number)
	}
	if err != nil {
		if o.kind != roundInterim { // the row has the failure of the next holder
			s.reportFailure(ctx, r, err)
		}
		return result, took, err
	}
	if err := s.cfg.Failpoint.At(PointSent); err != nil || isRepetition(r, result) {
		return result, took, err
	}
	for _, source := range out.Sources {
		if err := s.cfg.Storage.DeleteCheckpoints(ctx, source.Pool, source.Chain, result.Number); err != nil && ctx.Err() == nil {
			s.cfg.Log.Warn("cannot delete the checkpoints of earlier rounds; retrying after the next round", "id", id, "err", err)
		}
	}
	return result, took, nil
}

// interrupted replaces the error of a round that was preempted.
func interrupted(ctx context.Context, err error) error {
	if err != nil && errors.Is(context.Cause(ctx), errInterrupted) {
		return errInterrupted
	}
	return err
}

// reportFailure records why a round has failed, if it has, and was attempted for r. If no round could run for that row any more,
// the failure is a consequence, and not worth a report.
func (s *Service) reportFailure(ctx context.Context, r *state.Replication, failure error) {
	if failure == nil || r == nil || ctx.Err() != nil || errors.Is(failure, errInterrupted) {
		return
	}
	view := s.cfg.Store.Local()
	now, ok := view.Replication(r.Instance)
	if !ok || now.Epoch != r.Epoch || view.CheckRound(now) != nil {
		return
	}
	result := state.RoundResult{Instance: r.Instance, Epoch: r.Epoch, Rounds: r.Rounds, Failure: api.AsError(failure).Message}
	if r.NextHolder != "" { // interim rounds may have been committed meanwhile
		result.Rounds = now.Rounds
	}
	_ = s.report(ctx, result) // the next round reports again
}

// isRepetition reports whether a round has ended in the checkpoints of the last one, so that there are none to delete.
func isRepetition(r *state.Replication, result storage.Round) bool {
	return result.Unchanged && r.Last != nil && r.Last.Number == result.Number
}

func (s *Service) takeSlot(ctx context.Context, id string) (free func(), err error) {
	view, slots := s.cfg.Store.Local(), s.rounds
	var project string
	if i, ok := view.Instance(id); ok {
		project = i.Project
	}
	if view.IsRestricted(project) {
		slots = s.restrictedRounds
	} else if r, ok := view.Replication(id); ok && r.Last == nil {
		slots = s.firstRounds
	}
	return slots.Wait(ctx, project)
}

// readReady returns the replication of an instance of this member from a linearizable read, or why no round can begin.
func (s *Service) readReady(ctx context.Context, id string, kind RoundKind) (*state.View, *state.Replication, error) {
	view, err := s.cfg.Store.Read(ctx)
	if err != nil {
		return nil, nil, err
	}
	r, ok := view.Replication(id)
	if ok {
		r, ok = kind.rowFor(view.View, r)
	}
	switch {
	case !ok || r.Owner != s.cfg.Store.ID():
		return nil, nil, errInterrupted
	case r.Holder == "":
		_, why := s.chooseHolder(view.View, r, false, newGrouping(view.View, r.Owner))
		return nil, nil, api.Errorf(api.Unavailable, "%s", cmp.Or(why, "The replica has no holder yet")).WithHint("see incus cluster list")
	case !isOnline(view.View, r.Receiver()):
		return nil, nil, ErrHolderOffline(view.MemberName(r.Receiver()))
	}
	if i, ok := view.Instance(id); ok && i.Operation().Kind == state.OperationImageUpdate { // a takeover returns to the former version
		return nil, nil, errInterrupted
	}
	if err := view.CheckRound(r); err != nil {
		return nil, nil, err
	}
	return view.View, r, nil
}

// FirstRounds returns a number that grows while this member sends a round to a receiver that has no complete one.
func (s *Service) FirstRounds() uint64 { return s.firstRoundTicks.Load() }

// countProgress returns the function that gets the progress of a round. progress may be nil. A round that repeats a failed one
// does not count, because it may do so for ever.
func (s *Service) countProgress(r *state.Replication, progress func(string)) func(string) {
	if !r.LacksFirstRound() || r.Failure != "" {
		return progress
	}
	return func(text string) {
		s.firstRoundTicks.Add(1)
		if progress != nil {
			progress(text)
		}
	}
}

// send transfers a round. The row is nil if the round was not attempted.
func (s *Service) send(ctx context.Context, id string, o roundOptions) (
	r *state.Replication, out storage.Outgoing, result storage.Round, err error,
) {
	view, r, err := s.readReady(ctx, id, o.kind)
	if err != nil {
		return nil, out, result, err
	}
	if err := s.protectNewerReplicas(ctx, view, r); err != nil {
		return r, out, result, err
	}
	i, _ := view.Instance(id)
	call := RoundCall{Instance: id, Epoch: r.Epoch, Kind: o.kind, Content: view.ReplicaContentOf(i), Memory: s.instances.MemoryUsage(id)}
	if out, err = s.outgoing(view, call); err != nil {
		return r, out, result, err
	}
	out.Progress, out.Verify, out.Retention = s.countProgress(r, o.progress), o.verify, o.seeds
	if r.Last != nil { // a lower number, as in the first seed after a move, would look like a rollback
		out.After = r.Last.Number
	}
	holder, _ := view.Member(r.Receiver())
	conn, err := s.dial(ctx, holder, RoundPath, call)
	if err != nil {
		return r, out, result, err
	}
	if result, err = s.transfer(ctx, conn, id, out); err == nil {
		s.markRound(ctx, out.Sources, result.Number)
	}
	return r, out, result, err
}

// ErrHolderOffline refuses a round or a promotion that needs an offline member.
func ErrHolderOffline(name string) error {
	return api.Errorf(api.MemberOffline, "The holder of the replica, %q, is offline", name).
		WithHint("start that member. While the owner is online, another takes its place if one can; see incus replica list")
}

// dial opens a round, a scrub or a KeepCall. The context of the request is cancelled only if it takes too long, so that the
// connection outlives it.
func (s *Service) dial(ctx context.Context, holder *state.Member, path string, call any) (io.ReadWriteCloser, error) {
	bounded, cancel := context.WithCancelCause(ctx)
	defer time.AfterFunc(dialTimeout, func() { cancel(context.DeadlineExceeded) }).Stop()
	conn, err := transferconn.Dial(bounded, s.cfg.Peer(holder), holder, path, call)
	if err != nil && ctx.Err() == nil && (bounded.Err() != nil || errors.As(err, new(*peer.ConnectionError))) {
		return nil, api.Errorf(api.MemberOffline, "The holder of the replica, %q, is not responding", holder.Name).WithHint("see incus cluster list")
	}
	return conn, err
}

// awaitCommit waits until the holder has committed the round that followed r.
func (s *Service) awaitCommit(ctx context.Context, r *state.Replication, number uint64) error {
	committed := false
	ended := s.await(ctx, commitTimeout, func(view *state.View) bool {
		now, ok := view.Replication(r.Instance)
		committed = ok && now.Rounds > r.Rounds && now.Last != nil && now.Last.Number == number && now.Holder == r.Receiver()
		return committed || !ok || now.Epoch != r.Epoch
	})
	switch {
	case !ended:
		return cmp.Or(ctx.Err(), fmt.Errorf("the holder has not committed round %d within %v", number, commitTimeout))
	case !committed:
		return errInterrupted
	}
	return nil
}
