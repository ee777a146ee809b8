package replication

import (
	"cmp"
	"context"
	"errors"
	"time"

	"incusd/api"
	"incusd/internal/state"
)

// wantHandover takes over a protected instance whose pool is unavailable on its owner. The holder does that, because the disk of
// the owner's database may have failed too. As after a manual takeover, the container starts when the owner's lease has expired.
//
// If a pool only cannot be mounted, the holder waits for the grace period, because disks may appear late after a boot.
func (c *scheduler) wantHandover(ctx context.Context, view *state.View, r *state.Replication, unmounted map[string]time.Time) {
	if !r.Phase().IsArmed() || !view.IsDownForPool(r) {
		return
	}
	pool, condition := view.UnavailablePool(r, r.Owner)
	i, _ := view.Instance(r.Instance)
	unmounted[r.Instance] = cmp.Or(c.unmounted[r.Instance], time.Now())
	since := unmounted[r.Instance]
	if condition == state.PoolUnmountable && !c.pass.IsDue(since.Add(view.FailoverGrace())) {
		return
	}
	// The container has written nothing during the wait, so that does not count towards the replica's age.
	if view.CheckClaim(r, c.cfg.Now().Add(-time.Since(since))) != nil {
		return
	}
	c.wantStep(ctx, "hand over", r.Instance, func(ctx context.Context) error {
		if obstacle := c.Obstacle(ctx, view, r); obstacle != "" {
			return errors.New(obstacle)
		}
		c.cfg.Log.Warn("the pool of a protected instance is unavailable on its owner; taking over",
			"instance", i.Name, "project", i.Project, "member", view.MemberName(r.Owner), "pool", pool)
		body := state.ReplicaPromote{Instance: r.Instance, Epoch: r.Epoch, PoolFailed: true}
		return c.cfg.ProposeWithin(ctx, commitTimeout, state.KindReplicaPromote, body, nil)
	})
}

// CheckPools fails if an instance of this member has automatic failover, and the disk of one of its pools has failed. The lease
// need not be armed, because a takeover follows when its obstacle ends.
func (s *Replicas) CheckPools(ctx context.Context, view *state.View, id string) error {
	r, ok := view.Replication(id)
	if !ok || !r.Protection.Auto {
		return nil
	}
	i, _ := view.Instance(id)
	for _, v := range view.ReplicaVolumesOf(i) {
		if err := s.cfg.Volumes.ProbePool(ctx, v.Pool); errors.Is(err, api.Unavailable) {
			return err
		}
	}
	return nil
}
