package replication

import (
	"context"
	"slices"
	"time"

	"incusd/internal/state"
)

// clockSlack is how far the holder's clock may be ahead of the owner's.
const clockSlack = time.Minute

// ProtectFromRollback precedes the move of an instance of this member, whose new owner could not tell that the data are older than
// the replica. The caller has paused the rounds.
func (s *Service) ProtectFromRollback(ctx context.Context, id string) error {
	view := s.cfg.Store.Local().View
	r, ok := view.Replication(id)
	if !ok || r.Owner != s.cfg.Store.ID() {
		return nil
	}
	return s.protectFromRollback(ctx, view, r)
}

// protectFromRollback has the holder keep its replica if the owner's disks have returned to a state from before the last round.
func (s *Service) protectFromRollback(ctx context.Context, view *state.View, r *state.Replication) error {
	if r.Last == nil || r.Holder == "" {
		return nil
	}
	r = r.Interim() // a next holder lacks that round
	isPoolRolledBack, err := s.isPoolRolledBack(ctx, view, r.Instance)
	if err != nil {
		return err
	}
	if isPoolRolledBack {
		// The indexes in the state directory are newer than the volumes, so no checkpoint counts as known.
		if err := s.askToKeepUnknown(ctx, view, r, nil); err != nil {
			return err
		}
		return s.countRound(ctx, view, r.Instance)
	}
	// A rollback that includes the state directory takes a restart of the daemon.
	if !r.Last.CapturedAt.Before(s.started.Add(clockSlack)) {
		return nil
	}
	chains, err := s.chainsOf(ctx, view, r.Instance)
	isBehind := func(c localChain) bool { return c.Round > 0 && c.Round < r.Last.Number }
	if err != nil || !slices.ContainsFunc(chains, isBehind) {
		return err
	}
	return s.askToKeepUnknown(ctx, view, r, chains)
}

func (s *Service) isPoolRolledBack(ctx context.Context, view *state.View, id string) (bool, error) {
	i, _ := view.Instance(id)
	for _, v := range view.ReplicaVolumesOf(i) {
		pool, err := s.cfg.Pool(v.Pool)
		if err != nil {
			return false, err
		}
		if isRolledBack, err := s.cfg.Storage.IsRolledBack(ctx, pool, state.ReplicaChain(id, v.Parent)); err != nil || isRolledBack {
			return isRolledBack, err
		}
	}
	return false, nil
}

// countRound records in the owner's pools that their earlier states are older than the replica.
func (s *Service) countRound(ctx context.Context, view *state.View, id string) error {
	i, _ := view.Instance(id)
	for _, v := range view.ReplicaVolumesOf(i) {
		pool, err := s.cfg.Pool(v.Pool)
		if err != nil {
			return err
		}
		if err := s.cfg.Storage.CountRound(ctx, pool, state.ReplicaChain(id, v.Parent)); err != nil {
			return err
		}
	}
	return nil
}
