package replication

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"time"

	"incusd/api"
	"incusd/internal/host/storage"
	"incusd/internal/state"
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
	if err := s.cfg.Propose(ctx, state.KindReplicaPromote, state.ReplicaPromote{Instance: r.Instance, Epoch: r.Epoch}, by); err != nil {
		return err
	}
	var failure string
	undone := false
	done := s.await(ctx, startTimeout, func(view *state.View) bool {
		i, exists := view.Instance(r.Instance)
		now, replicated := view.Replication(r.Instance)
		undone = replicated && now.Promotion != nil && now.Promotion.Undone
		switch {
		case !exists || undone:
			return true
		case replicated && now.Phase() == state.PhaseActivating:
			failure = now.Failure
			return failure != ""
		}
		failure = i.Failure
		return failure != "" || !i.Running || i.Config[state.PowerKey] == state.PowerRunning
	})
	view := s.cfg.Store.Local()
	holder := view.MemberName(r.Holder)
	switch {
	case undone:
		return api.Errorf(api.Conflict, "The takeover was undone: member %q has returned before the container started on %q", view.MemberName(r.Owner), holder).
			WithHint("no data was lost. For a switchover, run incus replica promote again")
	case failure != "":
		return api.Errorf(api.Unavailable, "Member %q owns the instance, but cannot start it: %s", holder, failure).
			WithHint("fix the cause and run incus start, or start the former owner, which takes the instance back; see incus replica list")
	case !done:
		return api.Errorf(api.OutcomeUnknown, "Member %q owns the instance, but has not reported its start", holder).WithHint("see incus list and incus replica list")
	}
	return nil
}

// Activate creates the volumes of an instance that has been promoted to this member, and records a failure in its row. It is
// idempotent. view must be linearizable.
func (s *Replicas) Activate(ctx context.Context, view *state.View, id string) error {
	r, ok := view.Replication(id)
	if !ok || r.Phase() != state.PhaseActivating {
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

// An activation is one volume of a promoted instance. It is created as staged, which for the root volume is also its final name.
type activation struct {
	pool          storage.Pool
	parent, chain string
	staged, final storage.Volume
}

func (a activation) isRoot() bool { return a.final.Kind == storage.KindContainer }

// activationOf describes the nth volume of the promoted instance i.
func (s *Replicas) activationOf(i *state.Instance, n int, parent, pool string, final storage.Volume) (a activation, err error) {
	a = activation{parent: parent, chain: state.ReplicaChain(i.ID, parent), staged: final, final: final}
	if n > 0 {
		a.staged.Name = i.PromotedVolumeName(n)
	}
	a.pool, err = s.cfg.Pool(pool)
	return a, err
}

// activate creates the custom volumes under names that are unique to the promotion, then the root volume, and then gives the
// custom volumes their names. After a crash, unknown data of such a name can therefore not be mistaken for the replica.
func (s *Replicas) activate(ctx context.Context, view *state.View, r *state.Replication) error {
	i, _ := view.Instance(r.Instance)
	var all []activation
	for n, v := range r.Activating.Content.Volumes {
		final, _ := volumeOf(view, v.Parent)
		a, err := s.activationOf(i, n, v.Parent, v.Pool, final)
		if err != nil {
			return err
		}
		all = append(all, a)
	}
	staged, err := s.cfg.Storage.HasVolume(ctx, all[0].pool, all[0].staged)
	for n := len(all) - 1; n >= 0 && !staged && err == nil; n-- {
		var exists bool
		if exists, err = s.cfg.Storage.HasVolume(ctx, all[n].pool, all[n].staged); err == nil && !exists {
			err = cmp.Or(s.activateVolume(ctx, all[n].pool, all[n].chain, r.Activating.Number, all[n].staged),
				s.cfg.Failpoint.At(PointActivated))
		}
	}
	for n := 1; n < len(all) && err == nil; n++ {
		if err = s.cfg.Storage.UpdateVolume(ctx, all[n].pool, all[n].staged, all[n].final); err != nil {
			break
		}
		if err := s.cfg.Storage.ResizeVolume(ctx, all[n].pool, all[n].final); err != nil { // on LVM it has the size of the round
			s.cfg.Log.Warn("cannot give a promoted volume its size; set that again", "volume", all[n].final.Key(), "err", err)
		}
		err = cmp.Or(s.cfg.Volumes.RecordMoved(view, all[n].final.ID), s.cfg.Failpoint.At(PointRenamed))
	}
	if err == nil && staged { // the daemon may have crashed before the sync
		err = s.cfg.Storage.ActivateCheckpoint(ctx, all[0].pool, all[0].chain, r.Activating.Number, all[0].staged)
	}
	return err
}

// activateVolume omits the quota of a volume whose size has been lowered below the data of the round. The size cannot be
// corrected before the promotion is complete.
func (s *Replicas) activateVolume(ctx context.Context, pool storage.Pool, chain string, round uint64, v storage.Volume) error {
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
