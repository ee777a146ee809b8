package failover

import (
	"context"
	"errors"
	"maps"
	"path/filepath"
	"slices"
	"time"

	"incusd/api"
	"incusd/internal/base/wait"
	"incusd/internal/state"
	"incusd/internal/workload/guard"
)

// An owner that shuts down has stopped its containers itself, so no lease has to expire. It releases each instance whose last
// round is complete, and the holder adopts that after state.ReleaseGrace. An owner that returns withdraws its releases before it
// starts such a container, by a change of the lease. The log orders that change and the adoption, and both name the sequence number
// of the release, so only one has an effect. The change also voids a release that is still in flight.
//
// The owner records each release on disk first, because its local database may lack the release after a restart.

const (
	// releaseTimeout bounds the proposals that follow a last round. It allows for an election.
	releaseTimeout = 2 * storeTimeout
	// noticeTimeout bounds the requests that replace a proposal.
	noticeTimeout = time.Second
)

func releasesPath(dir string) string { return filepath.Join(dir, "releases.json") }

// Retire disarms the leases of this member for a shutdown of its host, which is no failure. This daemon arms none again, and takes
// over no instance. If the leases stay armed, it asks the members that it can reach to suspend the failover.
func (o *Owner) Retire(ctx context.Context) error {
	o.retiring.Store(true)
	err := o.disarmAll(ctx)
	view, self := o.cfg.Store.Local().View, o.cfg.Store.ID()
	if err == nil || !view.Has(state.FeatureSuspensions) {
		return err
	}
	var notice guard.Renewal
	told := readers(view)
	for _, r := range view.ReplicationsOn(self) {
		if holder, ok := view.Member(r.Holder); ok && r.Owner == self && r.Protection.Auto {
			notice.ShuttingDown = append(notice.ShuttingDown, r.Instance)
			if !slices.Contains(told, holder) {
				told = append(told, holder)
			}
		}
	}
	ctx, cancel := context.WithTimeout(ctx, noticeTimeout)
	defer cancel()
	told = slices.DeleteFunc(told, func(m *state.Member) bool { return m.ID == self })
	for m := range guard.RenewEndpoint.CallAll(ctx, o.cfg.Peer, told, notice) {
		o.cfg.Log.Info("asked a member to suspend the failover of this member's instances", "member", m.Name)
	}
	return err
}

func (o *Owner) disarmAll(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, 2*storeTimeout)
	defer cancel()
	for {
		view := o.cfg.Store.Local()
		var changes []state.LeaseChange
		for _, r := range view.ReplicationsOn(o.cfg.Store.ID()) {
			if s, _ := o.status(r.Instance); r.Owner == o.cfg.Store.ID() && (r.Protection.Armed || s.Seq > r.Protection.Seq) {
				disarm := change(r, state.LeaseDisarm)
				if view.Has(state.FeatureCleanShutdown) { // otherwise nothing would replace the reason
					disarm = disarmForShutdown(r, "the owner has begun to shut down, and has not completed its last round")
				}
				changes = append(changes, disarm)
			}
		}
		if err := o.cfg.propose(ctx, changes); err != nil || len(changes) == 0 {
			return err
		}
	}
}

func disarmForShutdown(r *state.Replication, reason string) state.LeaseChange {
	disarm := change(r, state.LeaseDisarm)
	disarm.Problem = state.AwaitOwner(reason)
	return disarm
}

// Release runs the last round of an instance after Retire and the stop of its container, and returns the round's error. If the
// instance has automatic failover, Release then leaves it to the holder, or records why the holder has to wait.
func (o *Owner) Release(ctx context.Context, id string, lastRound func() error) error {
	view := o.cfg.Store.Local().View
	if r, ok := view.Replication(id); !ok || view.FailoverObstacle(r) != "" || !view.Has(state.FeatureCleanShutdown) {
		return lastRound()
	}
	unrecorded := o.recordRelease(id) // from now on, nothing starts the container
	wasStopped := o.cfg.Stopped(id)
	err := lastRound()
	var problem string
	switch {
	case err != nil:
		problem = "its last round has failed: " + api.AsError(err).Message
	case !wasStopped || !o.cfg.Stopped(id):
		problem = "the container has not stopped"
	case unrecorded != nil:
		problem = "cannot write to its state directory"
	}
	if failure := o.proposeRelease(ctx, id, problem); failure != nil {
		o.cfg.Log.Warn("cannot report a last round; the holder waits for this member", "id", id, "err", errors.Join(failure, unrecorded))
	}
	return err
}

// proposeRelease releases an instance or, if there is a problem, records that. It repeats a change that another has overtaken.
func (o *Owner) proposeRelease(ctx context.Context, id, problem string) (err error) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), releaseTimeout)
	defer cancel()
	for ; ctx.Err() == nil; wait.Sleep(ctx, pollInterval) {
		view := o.cfg.Store.Local().View
		r, ok := view.Replication(id)
		switch {
		case !ok || r.Owner != o.cfg.Store.ID() || r.Phase() == state.PhaseReleased || view.FailoverObstacle(r) != "":
			return nil
		case problem != "": // without a quorum, Retire has done what is possible
			return o.cfg.propose(ctx, []state.LeaseChange{disarmForShutdown(r, "the owner has shut down, and "+problem)})
		case r.Phase().IsArmed():
			err = o.cfg.propose(ctx, []state.LeaseChange{change(r, state.LeaseDisarm)})
		default:
			err = o.cfg.propose(ctx, []state.LeaseChange{change(r, state.LeaseRelease)})
		}
	}
	return errors.Join(ctx.Err(), err)
}

func (o *Owner) recordRelease(id string) error {
	defer o.releasing.Lock("")()
	o.mu.Lock()
	o.released[id] = true
	all := maps.Clone(o.released)
	o.mu.Unlock()
	return o.cfg.writeRecord(releasesPath(o.cfg.Dir), all)
}

// releases returns the IDs of this member's instances that their holders may adopt, or may have adopted.
func (o *Owner) releases() []string {
	o.mu.Lock()
	defer o.mu.Unlock()
	ids := slices.Collect(maps.Keys(o.released))
	for _, r := range o.cfg.Store.Local().ReplicationsOn(o.cfg.Store.ID()) {
		if r.Phase() == state.PhaseReleased && r.Owner == o.cfg.Store.ID() { // the record is lost
			ids = append(ids, r.Instance)
		}
	}
	return ids
}

// mayBeReleased reports whether an instance is among the releases.
func (o *Owner) mayBeReleased(view *state.View, id string) bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	r, ok := view.Replication(id)
	return o.released[id] || ok && r.Phase() == state.PhaseReleased && r.Owner == o.cfg.Store.ID()
}

// withdrawReleases ends the releases of an earlier daemon, unless this one is shutting down too. When it has, the local view shows
// any adoption.
func (o *Owner) withdrawReleases(ctx context.Context) error {
	unlock, err := o.releasing.LockContext(ctx, "")
	if err != nil {
		return err
	}
	defer unlock()
	ids := o.releases()
	isDue := func(id string) bool { return !o.staysReleased(o.cfg.Store.Local().View, id) }
	if !slices.ContainsFunc(ids, isDue) || o.retiring.Load() {
		return nil
	}
	view, err := o.cfg.read(ctx)
	if err != nil {
		return err
	}
	var changes []state.LeaseChange
	kept := map[string]bool{}
	for _, id := range ids {
		if o.staysReleased(view, id) {
			kept[id] = true
		} else if r, ok := view.Replication(id); ok && r.Owner == o.cfg.Store.ID() {
			changes = append(changes, change(r, state.LeaseDisarm))
		}
	}
	if err := o.cfg.propose(ctx, changes); err != nil {
		return err
	}
	o.mu.Lock()
	o.released = maps.Clone(kept)
	o.mu.Unlock()
	if err := o.cfg.writeRecord(releasesPath(o.cfg.Dir), kept); err != nil {
		o.cfg.Log.Warn("cannot record the end of a shutdown; after the next boot, protected instances need a quorum to start", "err", err)
	}
	return nil
}

// staysReleased reports whether an instance is left to its holder although this member is back: it is evacuated, and would not start it.
func (o *Owner) staysReleased(view *state.View, id string) bool {
	r, ok := view.Replication(id)
	return ok && r.Owner == o.cfg.Store.ID() && r.Phase() == state.PhaseReleased && view.OwnerIsEvacuated(r)
}

// reclaim returns when the holder can no longer adopt an instance, and fails if it has.
func (o *Owner) reclaim(ctx context.Context, i *state.Instance) error {
	ctx, cancel := context.WithTimeout(ctx, releaseTimeout)
	defer cancel()
	for o.mayBeReleased(o.cfg.Store.Local().View, i.ID) {
		if ctx.Err() != nil || o.retiring.Load() {
			return api.Errorf(api.NoQuorum, "Instance %q was left to the holder of its replica at a shutdown, and cannot be taken back now", i.Name).
				WithHint("it starts when this member has a quorum. If you are sure that it runs nowhere else: incus start --force %s", i.Name)
		}
		if o.withdrawReleases(ctx) != nil || o.mayBeReleased(o.cfg.Store.Local().View, i.ID) {
			wait.Sleep(ctx, pollInterval)
		}
	}
	return o.checkOwned(i.ID)
}
