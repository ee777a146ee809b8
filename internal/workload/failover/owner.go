package failover

import (
	"context"
	"errors"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"incusd/internal/base/lock"
	"incusd/internal/state"
	"incusd/internal/state/lease"
	"incusd/internal/workload/guard"
)

// rearmInterval is how long an instance stays disarmed after its fence has failed.
const rearmInterval = 30 * time.Second

// An Owner maintains the leases of this member's instances.
type Owner struct {
	cfg Config
	// retiring disarms all leases; see Retire.
	retiring *atomic.Bool

	// updating serializes the calls of the guard, and protects the fields below it.
	updating lock.Mutex
	// failed has the time of the last Problem, by instance ID.
	failed map[string]time.Time

	// releasing serializes the changes of released, and of its file.
	releasing lock.Mutex

	mu sync.Mutex
	// tracked has every instance that the guard may have a record of. It has the zero Status until the guard has reported.
	tracked  guard.Report
	reported time.Time
	// released has the instances that this host's last shutdown may have released, by ID.
	released map[string]bool
}

func newOwner(cfg Config, retiring *atomic.Bool) *Owner {
	o := &Owner{cfg: cfg, retiring: retiring, tracked: guard.Report{}, failed: map[string]time.Time{}}
	o.released = map[string]bool{}
	cfg.readRecord(releasesPath(cfg.Dir), &o.released)
	ids, err := guard.Recorded(cfg.Dir)
	if err != nil {
		cfg.Log.Error("ignoring damaged lease records; protected instances need a quorum to renew", "err", err)
	}
	for _, id := range ids {
		o.tracked[id] = guard.Status{}
	}
	return o
}

// pass tells the guard what has changed, which also shows that it is alive, and proposes what is due.
func (o *Owner) pass(ctx context.Context, view *state.View) (busy bool, err error) {
	unwithdrawn := o.withdrawReleases(ctx)
	member := o.cfg.Store.ID()
	owned := slices.DeleteFunc(view.ReplicationsOn(member), func(r *state.Replication) bool {
		return r.Owner != member || !r.Protection.Auto && !r.Protection.Armed
	})
	if len(owned)+len(o.trackedIDs()) == 0 {
		o.disconnect()
		return false, unwithdrawn
	}
	// Records are created only from a linearizable read: without one, nothing protects against an outdated row.
	var added []string
	var unread error
	if slices.ContainsFunc(owned, func(r *state.Replication) bool { return o.needsRecord(view, r) }) {
		var latest *state.View
		latest, unread = o.cfg.read(ctx)
		if unread == nil {
			view = latest
			for _, r := range view.ReplicationsOn(member) {
				if o.needsRecord(view, r) {
					added = append(added, r.Instance)
				}
			}
		}
	}
	changes, err := o.reconcile(ctx, view, added)
	return true, errors.Join(unwithdrawn, unread, err, o.cfg.propose(ctx, changes))
}

// wantsArmed reports whether the lease of an instance should be armed by this member. Only withdrawReleases ends a release.
func (o *Owner) wantsArmed(view *state.View, r *state.Replication) bool {
	return r.Owner == o.cfg.Store.ID() && !o.retiring.Load() && !o.mayBeReleased(view, r.Instance) && view.MayArm(r)
}

func (o *Owner) needsRecord(view *state.View, r *state.Replication) bool {
	_, tracked := o.status(r.Instance)
	return !tracked && r.Owner == o.cfg.Store.ID() && (r.Protection.Armed || o.wantsArmed(view, r))
}

// reconcile updates the guard about the added instances and those that have changed, and returns the changes to propose.
func (o *Owner) reconcile(ctx context.Context, view *state.View, added []string) (changes []state.LeaseChange, err error) {
	defer o.updating.Lock("")()
	member := o.cfg.Store.ID()
	maps.DeleteFunc(o.failed, func(_ string, at time.Time) bool { return time.Since(at) > rearmInterval })
	var due []guard.Instance
	for _, id := range append(o.trackedIDs(), added...) {
		s, tracked := o.status(id)
		row, _ := view.Lease(id)
		r, replicated := view.Replication(id)
		arm := replicated && !row.Armed && o.wantsArmed(view, r) && o.failed[id].IsZero()
		settled := s.Known && s.Problem == "" && s.Seq == row.Seq && row.Armed && row.Owner == member
		shorten := row.Armed && (view.FailoverTimeout().Less(row.Timeout) || s.Timeout != row.Timeout)
		if arm || shorten || !settled && (tracked || row.Armed) {
			due = append(due, guard.Instance{ID: id, Arm: arm, Shorten: shorten})
		}
	}
	var report guard.Report
	if len(due)+len(o.trackedIDs()) > 0 {
		report, err = o.update(ctx, view, due)
	} else {
		o.cfg.Guard.Disconnect()
	}
	for _, r := range view.ReplicationsOn(member) {
		s, p := report[r.Instance], r.Protection
		if err != nil && !p.Armed && slices.ContainsFunc(due, func(i guard.Instance) bool { return i.ID == r.Instance && i.Arm }) {
			s.Problem = err.Error()
		}
		switch disarm := change(r, state.LeaseDisarm); {
		case r.Owner != member:
		case s.Problem != "":
			o.failed[r.Instance] = time.Now()
			disarm.Problem = s.Problem
			changes = append(changes, disarm)
		case s.Command.Verb != "":
			changes = append(changes, state.LeaseChange{Instance: r.Instance, Command: s.Command})
		case p.Armed && !o.wantsArmed(view, r), s.Fenced && s.Seq == p.Seq+1 && !p.Armed && !o.wantsArmed(view, r):
			changes = append(changes, disarm) // the second case ends an Arm that has not been accepted
		case r.Phase() == state.PhaseAwaiting:
			changes = append(changes, change(r, lease.Cancel))
		}
	}
	return changes, err
}
