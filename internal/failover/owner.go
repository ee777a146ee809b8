package failover

import (
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"incusd/internal/guard"
	"incusd/internal/lease"
	"incusd/internal/state"
)

// rearmInterval is how long an instance stays disarmed after its fence has failed.
const rearmInterval = 30 * time.Second

// An Owner maintains the leases of this member's instances.
type Owner struct {
	cfg Config
	// retiring disarms all leases; see Retire.
	retiring *atomic.Bool

	// updating serializes the calls of the guard, and protects the fields below it.
	updating sync.Mutex
	// failed has the time of the last Problem, by instance ID.
	failed map[string]time.Time

	mu sync.Mutex
	// tracked has every instance that the guard may have a record of. It has the zero Status until the guard has reported.
	tracked  guard.Report
	reported time.Time
}

func newOwner(cfg Config, retiring *atomic.Bool) *Owner {
	o := &Owner{cfg: cfg, retiring: retiring, tracked: guard.Report{}, failed: map[string]time.Time{}}
	ids, err := guard.Recorded(cfg.Dir)
	if err != nil {
		cfg.Log.Error("ignoring damaged lease records; protected instances need a quorum to renew", "err", err)
	}
	for _, id := range ids {
		o.tracked[id] = guard.Status{}
	}
	return o
}

// status returns the last report about an instance. ok is false if the guard has no record of it.
func (o *Owner) status(id string) (s guard.Status, ok bool) {
	o.mu.Lock()
	defer o.mu.Unlock()
	s, ok = o.tracked[id]
	s.Remaining -= time.Since(o.reported)
	return s, ok
}

func (o *Owner) trackedIDs() []string {
	o.mu.Lock()
	defer o.mu.Unlock()
	return slices.Collect(maps.Keys(o.tracked))
}

// pass tells the guard what has changed, which also shows that it is alive, and proposes what is due.
func (o *Owner) pass(ctx context.Context, view *state.View) (busy bool, err error) {
	member := o.cfg.Store.ID()
	owned := slices.DeleteFunc(view.ReplicationsOn(member), func(r *state.Replication) bool {
		return r.Owner != member || !r.Protection.Auto && !r.Protection.Armed
	})
	if len(owned)+len(o.trackedIDs()) == 0 {
		o.disconnect()
		return false, nil
	}
	// Records are created only from a linearizable read: without one, nothing protects against an outdated row.
	var added []string
	var unread error
	if slices.ContainsFunc(owned, func(r *state.Replication) bool { return o.needsRecord(view, r) }) {
		var latest *state.View
		if latest, unread = o.cfg.read(ctx); unread == nil {
			view = latest
			for _, r := range view.ReplicationsOn(member) {
				if o.needsRecord(view, r) {
					added = append(added, r.Instance)
				}
			}
		}
	}
	changes, err := o.reconcile(ctx, view, added)
	return true, errors.Join(unread, err, o.cfg.propose(ctx, changes))
}

// wantsArmed reports whether the lease of an instance should be armed by this member.
func (o *Owner) wantsArmed(view *state.View, r *state.Replication) bool {
	return r.Owner == o.cfg.Store.ID() && !o.retiring.Load() && !view.OwnerIsEvacuated(r) && view.FailoverObstacle(r) == ""
}

func (o *Owner) needsRecord(view *state.View, r *state.Replication) bool {
	_, tracked := o.status(r.Instance)
	return !tracked && r.Owner == o.cfg.Store.ID() && (r.Protection.Armed || o.wantsArmed(view, r))
}

// reconcile updates the guard about the added instances and those that have changed, and returns the changes to propose.
func (o *Owner) reconcile(ctx context.Context, view *state.View, added []string) (changes []state.LeaseChange, err error) {
	o.updating.Lock()
	defer o.updating.Unlock()
	member := o.cfg.Store.ID()
	maps.DeleteFunc(o.failed, func(_ string, at time.Time) bool { return time.Since(at) > rearmInterval })
	var due []guard.Instance
	for _, id := range append(o.trackedIDs(), added...) {
		s, tracked := o.status(id)
		row, _ := view.Lease(id)
		r, replicated := view.Replication(id)
		arm := replicated && !row.Armed && o.wantsArmed(view, r) && o.failed[id].IsZero()
		settled := s.Known && s.Problem == "" && s.Seq == row.Seq && row.Armed && row.Owner == member
		if arm || !settled && (tracked || row.Armed) {
			due = append(due, guard.Instance{ID: id, Arm: arm})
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
			o.failed[r.Instance], disarm.Problem = time.Now(), s.Problem
			changes = append(changes, disarm)
		case s.Command.Verb != "":
			changes = append(changes, state.LeaseChange{Instance: r.Instance, Command: s.Command})
		case p.Armed && !o.wantsArmed(view, r), s.Fenced && s.Seq == p.Seq+1 && !p.Armed && !o.wantsArmed(view, r):
			changes = append(changes, disarm) // the second case ends an Arm that has not been accepted
		}
	}
	return changes, err
}

// update describes some instances to the guard, and all those that it may not know: a new guard does not renew a fence before
// that. The caller holds o.updating.
func (o *Owner) update(ctx context.Context, view *state.View, instances []guard.Instance) (guard.Report, error) {
	u, err := o.envelope(view)
	if err != nil {
		return nil, err
	}
	// Before the links are listed, so that Plugged sends any link that the list lacks.
	instances = append(instances, o.track(instances)...)
	unfenceable := map[string]string{}
	for _, i := range instances {
		if row, ok := view.Lease(i.ID); ok || row.Owner != u.Member {
			i.Row, i.Stopped = &row, row.Owner != u.Member && o.cfg.Stopped(i.ID)
		}
		if i.Links, err = o.cfg.Links(i.ID); err != nil {
			i.Arm, unfenceable[i.ID] = false, err.Error()
		}
		u.Instances = append(u.Instances, i)
	}
	begun := time.Now()
	if err := makeDir(o.cfg.Dir); err != nil {
		return nil, err
	}
	report, err := o.cfg.Guard.Update(ctx, u)
	if err != nil {
		o.forgetReports()
		return nil, err
	}
	recorded := maps.Clone(report)
	for id, problem := range unfenceable {
		s := report[id]
		if s.Problem = problem; s.Fenced {
			report[id], recorded[id] = s, s
		} else if r, ok := view.Replication(id); ok && o.wantsArmed(view, r) { // the guard has no record of it
			report[id] = s
		}
	}
	o.record(recorded, begun)
	return report, nil
}

// track adds instances to o.tracked, and returns the other tracked ones that the guard may not know.
func (o *Owner) track(instances []guard.Instance) (unknown []guard.Instance) {
	o.mu.Lock()
	defer o.mu.Unlock()
	given := make(map[string]bool, len(instances))
	for _, i := range instances {
		given[i.ID] = true
		if _, ok := o.tracked[i.ID]; !ok {
			o.tracked[i.ID] = guard.Status{}
		}
	}
	for id, s := range o.tracked {
		if !s.Known && !given[id] {
			unknown = append(unknown, guard.Instance{ID: id})
		}
	}
	return unknown
}

// envelope returns an Update without instances.
func (o *Owner) envelope(view *state.View) (u guard.Update, err error) {
	own := o.cfg.Own()
	u.Member, u.Chain = o.cfg.Store.ID(), own.Certificate
	u.Floating = o.cfg.Floating(view, u.Member)
	if u.Key, err = x509.MarshalPKCS8PrivateKey(own.PrivateKey); err != nil {
		return u, fmt.Errorf("encode the server key: %w", err)
	}
	asked := readers(view)
	for _, m := range view.Members() {
		u.Peers = append(u.Peers, guard.Peer{ID: m.ID, Address: m.Address, Fingerprint: m.Fingerprint, Former: m.Former, Reader: slices.Contains(asked, m)})
	}
	return u, nil
}

func (o *Owner) record(report guard.Report, at time.Time) {
	o.mu.Lock()
	before := o.tracked
	o.tracked, o.reported = report, at
	renewed := false
	for id, old := range before {
		_, kept := report[id]
		renewed = renewed || !kept && isExpired(old)
	}
	for id, s := range report {
		switch old := before[id]; {
		case s.Remaining > 0 && old.Remaining <= 0 && s.Command.Verb != lease.Arm:
			renewed = true
		case !s.Allowed() && old.Known && old.Allowed() && s.Holder != "":
			o.cfg.Log.Warn("failover lease expired; the instance is fenced and frozen", "id", id)
		}
	}
	o.mu.Unlock()
	if renewed {
		o.cfg.OnRenewal()
	}
}

// forgetReports makes the next pass describe all instances, because the next guard may be a new one.
func (o *Owner) forgetReports() {
	o.mu.Lock()
	defer o.mu.Unlock()
	for id, s := range o.tracked {
		s.Known = false
		o.tracked[id] = s
	}
}

func (o *Owner) disconnect() {
	o.updating.Lock()
	defer o.updating.Unlock()
	o.cfg.Guard.Disconnect()
}

// Retire disarms the leases of this member for a shutdown of its host, which is no failure. This daemon arms none again,
// and takes over no instance.
func (o *Owner) Retire(ctx context.Context) error {
	o.retiring.Store(true)
	ctx, cancel := context.WithTimeout(ctx, 2*storeTimeout)
	defer cancel()
	for {
		view := o.cfg.Store.Local()
		if view == nil {
			return nil
		}
		var changes []state.LeaseChange
		for _, r := range view.ReplicationsOn(o.cfg.Store.ID()) {
			if s, _ := o.status(r.Instance); r.Owner == o.cfg.Store.ID() && (r.Protection.Armed || s.Seq > r.Protection.Seq) {
				changes = append(changes, change(r, state.LeaseDisarm))
			}
		}
		if err := o.cfg.propose(ctx, changes); err != nil || len(changes) == 0 {
			return err
		}
	}
}
