package replication

import (
	"context"
	"errors"
	"slices"
	"time"

	"incusd/api"
	"incusd/internal/base/collect"
	"incusd/internal/host/storage"
	"incusd/internal/state"
)

// clockSlack is how far the holder's clock may be ahead of the owner's.
const clockSlack = time.Minute

// ProtectFromRollback precedes the move of an instance of this member, or of one of its volumes. Afterwards nothing would show that the
// data are older than the replica.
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
	if r.Holder == "" {
		return nil
	}
	r = r.Interim() // a next holder lacks that round
	switch rolledBack, err := s.rolledBackChains(ctx, view, r); {
	case err != nil:
		return err
	case len(rolledBack) > 0:
		return s.keepAfterPoolRollback(ctx, view, r, rolledBack)
	}
	// A rollback that includes the state directory takes a restart of the daemon.
	isFirstSinceStart := r.Last != nil && r.Last.CapturedAt.Before(s.started.Add(clockSlack))
	if _, condition := view.UnavailablePool(r, r.Owner); !isFirstSinceStart || condition.IsUnavailable() {
		return nil
	}
	chains, err := s.chainsOf(ctx, view, r.Instance)
	isBehind := func(c localChain) bool { return c.Round > 0 && c.Round < r.Last.Number }
	if err != nil || !slices.ContainsFunc(chains, isBehind) {
		return err
	}
	return s.askToKeepNewer(ctx, view, r, chains, chains)
}

// askToKeepNewer is askToKeepUnknown after the rollback of some chains' volumes. It includes the snapshots that those have lost.
func (s *Service) askToKeepNewer(ctx context.Context, view *state.View, r *state.Replication, rolledBack, known []localChain) error {
	var all []string
	for _, c := range rolledBack {
		for _, snapshot := range view.Snapshots(c.parent) {
			all = append(all, snapshot.ID)
		}
	}
	held, err := s.heldSnapshots(ctx, view, all, rolledBack)
	if err != nil {
		return err
	}
	isHeld := collect.Set(held)
	err = s.askToKeepUnknown(ctx, view, r, known, slices.DeleteFunc(all, func(id string) bool { return isHeld[id] }))
	if errors.Is(err, api.MemberOffline) {
		holder := view.MemberName(r.Holder)
		return api.Errorf(api.MemberOffline, "The owner's pool was rolled back, and member %q, which has the newer replica, is not responding", holder).
			WithHint("start that member, so that it keeps the replica. If it is permanently lost, run incus cluster remove --force %s", holder)
	}
	return err
}

// rolledBackChains returns the chains of the owner's volumes whose pool was rolled back, without their checkpoints. It skips an
// unavailable pool, from which neither a round nor a move reads.
func (s *Service) rolledBackChains(ctx context.Context, view *state.View, r *state.Replication) (chains []localChain, err error) {
	i, _ := view.Instance(r.Instance)
	for _, v := range view.ReplicaVolumesOf(i) {
		if row, ok := view.Pool(v.Pool); ok && row.Members[r.Owner].PoolCondition().IsUnavailable() {
			continue
		}
		pool, err := s.cfg.Pool(v.Pool)
		if err != nil {
			return nil, err
		}
		isRolledBack, err := s.cfg.Storage.IsRolledBack(ctx, pool, state.ReplicaChain(r.Instance, v.Parent))
		if err != nil {
			return nil, err
		}
		if isRolledBack {
			chains = append(chains, localChain{parent: v.Parent, pool: pool})
		}
	}
	return chains, nil
}

func (s *Service) keepAfterPoolRollback(ctx context.Context, view *state.View, r *state.Replication, rolledBack []localChain) error {
	if !view.Has(state.FeatureKeptReplicas) {
		return api.Errorf(api.UpgradeUnfinished, "The pool %q was rolled back, and the newer replica cannot be kept in this store format",
			rolledBack[0].pool.Name).WithHint("finish the upgrade of the cluster; see incus cluster doctor")
	}
	// The indexes in the state directory are newer than the volumes, so no checkpoint counts as known.
	if err := s.askToKeepNewer(ctx, view, r, rolledBack, nil); err != nil {
		return err
	}
	for _, c := range rolledBack {
		if err := s.cfg.Storage.ForgetRound(c.pool, state.ReplicaChain(r.Instance, c.parent)); err != nil {
			return err
		}
	}
	return nil
}

// markRound records in the owner's pools that their earlier states are older than the replica. The holder commits the round in any
// case, and a full pool must not end the replication, so a failure is only logged.
func (s *Service) markRound(ctx context.Context, sources []storage.Source, number uint64) {
	for _, source := range sources {
		if err := s.cfg.Storage.MarkRound(ctx, source.Pool, source.Chain, number); err != nil && ctx.Err() == nil {
			s.cfg.Log.Warn("cannot record a round in the storage pool; retrying after the next round", "pool", source.Pool.Name, "err", err)
		}
	}
}
