package replication

import (
	"context"
	"time"

	"incusd/internal/host/storage"
	"incusd/internal/state"
)

// A RoundKind tells the transfers apart that a change of the holder needs. The zero value is an ordinary round.
type RoundKind string

const (
	// roundInterim goes to the holder although there is a next holder.
	roundInterim RoundKind = "interim"
	// roundSeed goes to the next holder, and is not committed. It runs beside the interim rounds, and shortens the ordinary
	// round that has to exclude them.
	roundSeed RoundKind = "seed"
)

// maxSeeds ends the seeds of a next holder that does not catch up.
const maxSeeds = 5

// roundOptions describe a round on its owner. All fields are optional.
type roundOptions struct {
	kind     RoundKind
	verify   *storage.Verification
	progress func(string)
	// seeds keeps the checkpoints of the seeds from the cleanup after an interim round.
	seeds *storage.Retention
}

// rowFor returns the row as it applies to a round, and whether such a round is still called for.
func (k RoundKind) rowFor(view *state.View, r *state.Replication) (_ *state.Replication, ok bool) {
	ok = k == "" || view.HasInterimRounds(r)
	if k == roundInterim {
		return r.Interim(), ok
	}
	return r, ok
}

// round is the owner's end of a round. If the holder gets interim rounds, the next holder first gets seeds until one takes no
// longer than the interval, so that neither the transfer nor the change of the holder ages the replica. took is the duration of
// the last transfer.
func (s *Service) round(ctx context.Context, id string, o roundOptions) (result storage.Round, took time.Duration, err error) {
	view := s.cfg.Store.Local()
	r, ok := view.Replication(id)
	if !ok || o.kind == roundInterim || !view.HasInterimRounds(r) {
		return s.committedRound(ctx, id, o)
	}
	ctx, unlock, err := s.locks.lockForSeeds(ctx, id)
	if err != nil {
		return result, 0, err
	}
	defer unlock()
	defer func() { err = interrupted(ctx, err) }()
	o.seeds = new(storage.Retention)
	defer o.seeds.Release()
	for range maxSeeds {
		took, err = s.seed(ctx, id, roundOptions{kind: roundSeed, progress: o.progress, seeds: o.seeds})
		if err != nil {
			return result, took, err
		}
		if took <= r.Interval {
			break
		}
	}
	return s.committedRound(ctx, id, o)
}

// seed sends one seed, unless that is no longer called for. It takes a slot of the first rounds, to leave the others to the
// interim rounds.
func (s *Service) seed(ctx context.Context, id string, o roundOptions) (took time.Duration, err error) {
	_, unlock, err := s.locks.lockForRound(ctx, id) // waits while the rounds are paused
	if err != nil {
		return 0, err
	}
	unlock()
	view := s.cfg.Store.Local()
	r, ok := view.Replication(id)
	if !ok || !view.HasInterimRounds(r) {
		return 0, nil
	}
	i, _ := view.Instance(id)
	free, err := s.firstRounds.Wait(ctx, i.Project)
	if err != nil {
		return 0, err
	}
	defer free()
	begun := time.Now()
	r, _, _, err = s.send(ctx, id, o)
	s.reportFailure(ctx, r, err)
	return time.Since(begun), err
}
