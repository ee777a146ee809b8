package moves

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync"

	"incusd/api"
	"incusd/internal/base/collect"
	"incusd/internal/host/storage"
	"incusd/internal/state"
	"incusd/internal/workload/replication"
)

// A roundGate controls the rounds of replication on the source of a move.
type roundGate struct {
	replicas *replication.Service
	instance string
	// resume is nil unless the rounds are paused.
	resume func()
}

// pause interrupts the round in progress, and keeps others from beginning until open is called.
func (g *roundGate) pause(ctx context.Context) (err error) {
	if g.resume == nil {
		g.resume, err = g.replicas.PauseRounds(ctx, g.instance)
	}
	return err
}

func (g *roundGate) open() {
	if g.resume != nil {
		g.resume()
		g.resume = nil
	}
}

// prepareRounds lets the rounds of replication continue beside the transfer of a move. If both go to the same member, a round
// first sends what the replica lacks, so that the two never write the same snapshot.
func (s *Service) prepareRounds(ctx context.Context, m *state.Move, gate *roundGate, progress func(string)) error {
	if err := gate.pause(ctx); err != nil { // a round that has begun before the move may be waiting for the instance's lock
		return err
	}
	for _, id := range usersOf(s.cfg.Store.Local().View, m) {
		if err := s.cfg.Replicas.ProtectFromRollback(ctx, id); err != nil {
			return err
		}
	}
	gate.open()
	view := s.cfg.Store.Local()
	r, ok := view.Replication(m.Subject())
	if !ok || r.Receiver() != m.Target {
		return nil
	}
	err := s.cfg.Replicas.CompleteReplica(ctx, m.Subject(), progress)
	if err == nil || ctx.Err() != nil {
		return context.Cause(ctx)
	}
	s.cfg.Log.Warn("replication has failed, and is paused until the end of the move", "id", m.ID, "err", err)
	return gate.pause(ctx)
}

// retention returns what keeps the checkpoints of a move from the rounds of replication on this member.
func (s *Service) retention(id string) *storage.Retention {
	s.mu.Lock()
	defer s.mu.Unlock()
	return collect.Entry(&s.retentions, id)
}

func (s *Service) releaseRetention(id string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if retention := s.retentions[id]; retention != nil {
		retention.Release()
		delete(s.retentions, id)
	}
}

// chainOf returns the chain of a move's nth volume in a round, and the chain that seeds it. A move to the holder of a replica
// continues the replica's chain if the pool has atomic snapshots. Other pools update a move's checkpoint in place, which must not
// happen to the replica, so the move starts from a local copy of it.
func (s *Service) chainOf(m *state.Move, n int, r round) (chain, seed string) {
	v := m.Volumes[n]
	switch {
	case !v.Replicated:
		return r.chain(m, n), ""
	case s.sharesData(m, v):
		return state.ReplicaChain(m.Subject(), v.Parent), ""
	}
	return r.chain(m, n), state.ReplicaChain(m.Subject(), v.Parent)
}

// beginDamageCheck looks, beside the transfer of a move, for files whose only intact version is in the replica. The rounds skip such
// a file, but a move copies it, and the next round would take that copy for a change. await returns the result, and may be called
// repeatedly. end interrupts the check.
func (s *Service) beginDamageCheck(ctx context.Context, m *state.Move) (await func() error, end func()) {
	ctx, cancel := context.WithCancel(ctx)
	result := make(chan error, 1)
	go func() { result <- s.checkIntact(ctx, m) }()
	await = sync.OnceValue(func() error { return <-result })
	return await, func() {
		cancel()
		_ = await() // the move has its outcome
	}
}

func (s *Service) checkIntact(ctx context.Context, m *state.Move) error {
	view := s.cfg.Store.Local().View
	if _, ok := view.Replication(m.Subject()); !ok {
		return nil
	}
	for _, v := range collect.Filter(m.Volumes, m.Copies) {
		pool, err := s.cfg.Pool(v.From.Pool)
		if err != nil {
			return err
		}
		source := storage.Source{Pool: pool, Volume: sourceVolume(view, v), Name: nameOf(view, v)}
		source.Chain = state.ReplicaChain(m.Subject(), v.Parent)
		if err := s.cfg.Storage.CheckIntact(ctx, source); err != nil {
			return &damageError{cmp.Or(context.Cause(ctx), err)}
		}
	}
	return nil
}

// A damageError is a failure of checkIntact.
type damageError struct{ error }

func (e *damageError) Unwrap() error { return e.error }

// suspectReplica handles the failure of a move. A difference in a copy that builds on a replica may come from that replica.
func (s *Service) suspectReplica(ctx context.Context, m *state.Move, failure error) error {
	usesReplica := slices.ContainsFunc(m.Volumes, func(v state.MovedVolume) bool { return v.Replicated })
	if !errors.Is(failure, api.CopyDiffers) || !usesReplica && !errors.As(failure, new(*damageError)) {
		return failure
	}
	s.cfg.Replicas.ReportDifference(ctx, m.Subject(), failure)
	return api.Errorf(api.CopyDiffers, "%s", api.AsError(failure).Message).
		WithHint("the source is unchanged, but either member may have the damaged files. Run incus replica verify %s, which keeps both "+
			"versions, then try again", nameOf(s.cfg.Store.Local().View, m.Volumes[0]))
}

// seedReplica turns the volumes that a move to the holder has left on its source into the base of the reversed replication.
func (s *Service) seedReplica(ctx context.Context, m *state.Move, member string) error {
	for _, v := range m.Volumes {
		if !v.Replicated || m.Phase != state.MoveDone || member != m.Source {
			continue
		}
		pool, err := s.cfg.Pool(v.From.Pool)
		if err == nil {
			err = s.cfg.Storage.SeedChain(ctx, pool, state.ReplicaChain(m.Subject(), v.Parent), volumeAt(v.From, v.ContentType, v.Config), true)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// sharesData reports whether the copy of a volume shares its data with the replica on the target, or with the original.
func (s *Service) sharesData(m *state.Move, v state.MovedVolume) bool {
	pool, err := s.cfg.Pool(v.From.Pool)
	return (v.Replicated || !streams(m, v)) && err == nil && s.cfg.Storage.AtomicSnapshots(pool)
}
