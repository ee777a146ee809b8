package replication

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"time"

	"incusd/api"
	"incusd/internal/state"
	"incusd/internal/storage"
)

const (
	// startTimeout is how long a takeover waits for the new owner to start the container.
	startTimeout = 3 * time.Minute
	// reversalTimeout is how long a switchover waits for the first round in the other direction.
	reversalTimeout = time.Minute
)

// AwaitReversal waits until the former owner has a replica to promote after a switchover, or that round has failed.
func (s *Service) AwaitReversal(ctx context.Context, id string) {
	s.await(ctx, reversalTimeout, func(view *state.View) bool {
		r, ok := view.Replication(id)
		return !ok || r.Last != nil || r.Failure != "" || !isOnline(view, r.Owner)
	})
}

// TakeOver makes the holder of a replica the owner, and waits until the container runs there if it should. It may be called
// on any member.
func (s *Service) TakeOver(ctx context.Context, r *state.Replication, by *api.EventRequestor) error {
	if err := s.propose(ctx, state.KindReplicaPromote, state.ReplicaPromote{Instance: r.Instance, Epoch: r.Epoch}, by); err != nil {
		return err
	}
	var failure string
	done := s.await(ctx, startTimeout, func(view *state.View) bool {
		i, ok := view.Instance(r.Instance)
		if !ok {
			return true
		}
		if now, ok := view.Replication(i.ID); ok && now.Activating != nil {
			failure = now.Failure
			return failure != ""
		}
		failure = i.Failure
		return failure != "" || !i.Running || i.Config[state.PowerKey] == state.PowerRunning
	})
	holder := s.cfg.Store.Local().MemberName(r.Holder)
	switch {
	case failure != "":
		return api.Errorf(api.Unavailable, "Member %q owns the instance, but cannot start it: %s", holder, failure).WithHint("fix the cause; see incus replica list")
	case !done:
		return api.Errorf(api.OutcomeUnknown, "Member %q owns the instance, but has not reported its start", holder).WithHint("see incus list and incus replica list")
	}
	return nil
}

// Activate creates the volumes of an instance that has been promoted to this member, and records a failure in its row. It is
// idempotent. view must be linearizable.
func (s *Service) Activate(ctx context.Context, view *state.View, id string) error {
	r, ok := view.Replication(id)
	if !ok || r.Activating == nil {
		return nil
	}
	if view.HasMoveOn(id, r.Owner) { // its cleanup deletes volumes in the same places
		return api.Errorf(api.Conflict, "An interrupted move of the instance has not been cleaned up yet")
	}
	unlock, err := s.locks.preempt(ctx, id)
	if err != nil {
		return err
	}
	defer unlock()
	if err = s.activate(ctx, view, r); err == nil {
		return nil
	}
	if failure := state.TruncateReason(api.AsError(err).Message); ctx.Err() == nil && failure != r.Failure {
		_ = s.report(ctx, state.RoundResult{Instance: id, Epoch: r.Epoch, Rounds: r.Rounds, Failure: failure}) // the next attempt reports again
	}
	return fmt.Errorf("activate round %d: %w", r.Activating.Number, err)
}

// activate creates the custom volumes under names that are unique to the promotion, then the root volume, and then gives the
// custom volumes their names. After a crash, unknown data of such a name can therefore not be mistaken for the replica.
func (s *Service) activate(ctx context.Context, view *state.View, r *state.Replication) error {
	i, _ := view.Instance(r.Instance)
	type activation struct {
		pool          storage.Pool
		chain         string
		staged, final storage.Volume
	}
	var all []activation
	for n, v := range r.Activating.Content.Volumes {
		pool, err := s.cfg.Pool(v.Pool)
		if err != nil {
			return err
		}
		a := activation{pool: pool, chain: state.ReplicaChain(i.ID, v.Parent)}
		a.final, _ = volumeOf(view, v.Parent)
		if a.staged = a.final; n > 0 {
			a.staged.Name = i.PromotedVolumeName(n)
		}
		all = append(all, a)
	}
	staged, err := s.cfg.Storage.HasVolume(ctx, all[0].pool, all[0].staged)
	for n := len(all) - 1; n >= 0 && !staged && err == nil; n-- {
		var exists bool
		if exists, err = s.cfg.Storage.HasVolume(ctx, all[n].pool, all[n].staged); err == nil && !exists {
			err = cmp.Or(s.activateVolume(ctx, all[n].pool, all[n].chain, r.Activating.Number, all[n].staged), s.failpoint(PointActivated))
		}
	}
	for n := 1; n < len(all) && err == nil; n++ {
		if err = s.cfg.Storage.UpdateVolume(ctx, all[n].pool, all[n].staged, all[n].final); err != nil {
			break
		}
		if err := s.cfg.Storage.ResizeVolume(ctx, all[n].pool, all[n].final); err != nil { // on LVM it has the size of the round
			s.cfg.Log.Warn("cannot give a promoted volume its size; set that again", "volume", all[n].final.Key(), "err", err)
		}
		err = cmp.Or(s.cfg.Volumes.RecordMoved(view, all[n].final.ID), s.failpoint(PointRenamed))
	}
	if err == nil && staged { // the daemon may have crashed before the sync
		err = s.cfg.Storage.ActivateCheckpoint(ctx, all[0].pool, all[0].chain, r.Activating.Number, all[0].staged)
	}
	return err
}

// activateVolume omits the quota of a volume whose size has been lowered below the data of the round. The size cannot be
// corrected before the promotion is complete.
func (s *Service) activateVolume(ctx context.Context, pool storage.Pool, chain string, round uint64, v storage.Volume) error {
	v.Promoted = true
	err := s.cfg.Storage.ActivateCheckpoint(ctx, pool, chain, round, v)
	if !errors.Is(err, api.ConfigInvalid) {
		return err
	}
	s.cfg.Log.Warn("a promoted volume exceeds its size; it has no quota until the size is raised", "pool", pool.Name, "volume", v.Key(), "err", err)
	unlimited := map[string]string{}
	maps.Copy(unlimited, v.Config)
	v.Config, unlimited["size"] = unlimited, "0"
	return s.cfg.Storage.ActivateCheckpoint(ctx, pool, chain, round, v)
}
