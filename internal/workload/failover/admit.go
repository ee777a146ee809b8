package failover

import (
	"context"
	"errors"
	"time"

	"incusd/api"
	"incusd/internal/base/wait"
	"incusd/internal/state"
	"incusd/internal/state/lease"
	"incusd/internal/workload/guard"
)

const (
	// renewalTimeout is how long a start waits for a lease: two rounds of the guard at its slowest pace.
	renewalTimeout = 5 * time.Second
	// drainSlack is how long a start waits beyond the expiry of a former owner's lease, for the store to record it.
	drainSlack   = 18 * time.Second
	pollInterval = 100 * time.Millisecond
)

// Leased reports whether this member has a valid lease of an instance, which proves without a quorum that no other member
// has taken it over. It does not block.
func (o *Owner) Leased(id string) bool {
	s, ok := o.status(id)
	return ok && s.Fenced && s.Remaining > 0
}

// Expired reports whether an instance is off the network for lack of a lease. It does not block.
func (o *Owner) Expired(id string) bool {
	s, ok := o.status(id)
	return ok && isExpired(s)
}

// isExpired is also true before the guard's first report.
func isExpired(s guard.Status) bool { return !s.Allowed() || s.Seq == 0 && !s.Known }

// Admit returns when the container of an instance may start or resume, and fails with api.NoQuorum if it has no lease. With
// force it may run without one, although another member may be running it.
func (o *Owner) Admit(ctx context.Context, i *state.Instance, force bool) error {
	if err := o.reclaim(ctx, i); err != nil && (!force || !errors.Is(err, api.NoQuorum) || o.retiring.Load()) {
		return err
	}
	view := o.cfg.Store.Local().View
	r, replicated := view.Replication(i.ID)
	if replicated && r.Protection.Draining {
		if err := o.awaitDrained(ctx, i, r.Protection.Timeout); err != nil && !force {
			return err
		}
	}
	switch {
	case force:
		return o.force(ctx, view, i)
	case replicated && view.Unconfirmed(r) != "" && !o.Leased(i.ID):
		return api.Errorf(api.Conflict, "Member %q may have taken over instance %q before the cluster was recovered", view.Unconfirmed(r), i.Name).
			WithHint("wait for that member, or make sure that it is off and run on %s: incus start --force %s", view.MemberName(r.Owner), i.Name)
	}
	for limit := time.Now().Add(renewalTimeout); ctx.Err() == nil; wait.Sleep(ctx, pollInterval) {
		s, err := o.refresh(ctx, guard.Instance{ID: i.ID})
		switch {
		case err == nil && s.Allowed():
			return nil
		case time.Now().Before(limit):
		case err != nil:
			return err
		default:
			return api.Errorf(api.NoQuorum, "Instance %q has no failover lease: neither the holder of its replica nor a quorum answers", i.Name).
				WithHint("another member may have taken it over. If you are sure that none has, run on this server: incus start --force %s", i.Name)
		}
	}
	return ctx.Err()
}

func (o *Owner) force(ctx context.Context, view *state.View, i *state.Instance) error {
	if r, ok := view.Replication(i.ID); ok && view.Unconfirmed(r) != "" {
		if err := o.cfg.propose(ctx, []state.LeaseChange{change(r, state.LeaseConfirm)}); err != nil {
			o.cfg.Log.Warn("cannot record a forced start", "instance", i.Name, "project", i.Project, "err", err)
		}
	}
	s, err := o.refresh(ctx, guard.Instance{ID: i.ID, Force: true})
	if s.Forced {
		o.cfg.Log.Warn("running a protected instance without a lease, on request", "instance", i.Name, "project", i.Project)
	}
	return err
}

func (o *Owner) awaitDrained(ctx context.Context, i *state.Instance, timeout lease.Timeout) error {
	ctx, cancel := context.WithTimeout(ctx, timeout.Wait()+drainSlack)
	defer cancel()
	for ; ctx.Err() == nil; wait.Sleep(ctx, pollInterval) {
		if r, ok := o.cfg.Store.Local().Replication(i.ID); !ok || !r.Protection.Draining {
			return nil
		}
	}
	return api.Errorf(api.NoQuorum, "The former owner of instance %q may still have its failover lease", i.Name).WithHint("try again when the cluster has a quorum")
}

// Plugged fences a new interface of a container, if it needs that. The interface must pass no packets until Plugged has
// succeeded.
func (o *Owner) Plugged(ctx context.Context, id string) error {
	s, err := o.refresh(ctx, guard.Instance{ID: id})
	if err != nil {
		return err
	}
	if s.Fenced && s.Problem != "" {
		return errors.New("automatic failover: " + s.Problem)
	}
	if o.retiring.Load() && o.mayBeReleased(o.cfg.Store.Local().View, id) { // a start has stalled since before the shutdown
		return api.Errorf(api.Unavailable, "The host is shutting down")
	}
	// The record of an instance is dropped once it has another owner, which a stalled start may not have noticed.
	return o.checkOwned(id)
}

// checkOwned fails if the local view shows that another member owns an instance.
func (o *Owner) checkOwned(id string) error {
	view := o.cfg.Store.Local()
	if i, ok := view.Instance(id); ok && view.OwnedByOther(i, o.cfg.Store.ID()) {
		return api.Errorf(api.NotOwner, "Instance %q belongs to another cluster member", i.Name)
	}
	return nil
}

// refresh describes one instance to the guard, and returns its status: the zero value if it is not fenced.
func (o *Owner) refresh(ctx context.Context, i guard.Instance) (guard.Status, error) {
	if _, tracked := o.status(i.ID); !tracked {
		if row, _ := o.cfg.Store.Local().Lease(i.ID); !row.Armed || row.Owner != o.cfg.Store.ID() {
			return guard.Status{}, nil
		}
		// The record is lost, or the row is outdated.
		if _, err := o.cfg.read(ctx); err != nil && !i.Force {
			return guard.Status{}, err
		}
	}
	defer o.updating.Lock("")()
	report, err := o.update(ctx, o.cfg.Store.Local().View, []guard.Instance{i})
	if err != nil && ctx.Err() == nil { // the second attempt replaces a guard that has died or hung
		report, err = o.update(ctx, o.cfg.Store.Local().View, []guard.Instance{i})
	}
	return report[i.ID], err
}
