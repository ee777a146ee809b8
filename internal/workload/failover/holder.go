package failover

import (
	"context"
	"errors"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"incusd/internal/controller"
	"incusd/internal/state"
	"incusd/internal/state/lease"
)

// A Holder gives promises for the replicas on this member, and takes over their instances.
type Holder struct {
	cfg Config
	// started is the origin of the holder's clock.
	started time.Time
	// retiring says that the host is shutting down, and could not start an instance.
	retiring *atomic.Bool
	// suspended wakes commitSuspensions.
	suspended controller.Signal

	// The next four fields belong to pass. armed has the time since which a lease is known to be armed, draining that since which
	// no promise is given to a former owner, and released that since which a quorum has shown a release, by instance ID. saved has
	// the claims as they are on disk.
	armed, draining, released map[string]time.Time
	saved                     claims

	mu sync.Mutex
	// heard has the last request of each guard, by member ID.
	heard map[string]time.Time
	// heardSince has the first request of each guard after its last silence.
	heardSince map[string]time.Time
	// seen has the IDs of the members that Seen returns. graceBegun is when inGrace first met an owner that is not among them.
	seen       map[string]bool
	graceBegun time.Time
	// holders has the instances that this member has claimed, by ID.
	holders     map[string]*lease.Holder
	suspensions suspensions
	// recorded is the content of the file at the daemon's start.
	recorded suspensions
}

func newHolder(cfg Config, retiring *atomic.Bool) *Holder {
	h := &Holder{cfg: cfg, started: time.Now(), retiring: retiring, heard: map[string]time.Time{}, holders: map[string]*lease.Holder{}}
	h.seen, h.heardSince = map[string]bool{}, map[string]time.Time{}
	h.restoreMemory()
	h.suspended, h.suspensions.Pending = controller.NewSignal(), map[string]state.SuspensionReport{}
	cfg.readRecord(suspensionsPath(cfg.Dir), &h.suspensions)
	h.recorded = h.cloneSuspensions()
	var err error
	if h.saved, err = readClaims(cfg.Dir); err != nil {
		cfg.Log.Error("ignoring damaged records of failover claims", "err", err)
	}
	for id, seq := range h.saved.Claims {
		h.holders[id] = &lease.Holder{Member: h.saved.Member, Claim: seq}
	}
	return h
}

// holderOf returns the state of an instance, which is new if this member has never claimed it. The caller holds h.mu.
func (h *Holder) holderOf(id string) *lease.Holder {
	if known := h.holders[id]; known != nil && known.Member == h.cfg.Store.ID() {
		return known
	}
	return &lease.Holder{Member: h.cfg.Store.ID()}
}

// pass takes the next step for each lease that this member has to attend to.
func (h *Holder) pass(ctx context.Context, view *state.View) (busy bool, err error) {
	rows := h.attended(view)
	if len(rows) == 0 {
		return false, nil
	}
	failed := h.failedOwners(ctx, view, rows)
	if !slices.ContainsFunc(rows, func(r *state.Replication) bool { return h.isDue(view, r, failed) }) {
		return true, nil
	}
	// A claim ends the promises. Without a quorum it could be neither committed nor cancelled.
	if view, err = h.cfg.read(ctx); err != nil {
		return true, err
	}
	rows = h.attended(view)
	changes := h.step(view, rows, failed)
	changes = slices.DeleteFunc(changes, func(c state.LeaseChange) bool { // the host may have changed since its last report
		r, _ := view.Replication(c.Instance)
		return (c.Verb == lease.TakeOver || c.Verb == state.LeaseAdopt) && h.cfg.Obstacle(ctx, view, r) != ""
	})
	unsaved := h.save(view)
	if unsaved != nil { // the other changes need no record, and a Cancel lets the promises resume
		changes = slices.DeleteFunc(changes, func(c state.LeaseChange) bool { return c.Verb == lease.Claim })
	}
	for id, since := range h.draining {
		if since.IsZero() && unsaved == nil {
			h.draining[id] = time.Now()
		}
	}
	for _, r := range rows {
		if r.Protection.Unconfirmed == h.cfg.Store.ID() && (r.Owner == h.cfg.Store.ID() || h.cfg.Stopped(r.Instance)) {
			changes = append(changes, change(r, state.LeaseConfirm))
		}
	}
	for _, c := range changes {
		if i, _ := view.Instance(c.Instance); c.Verb == lease.Claim || c.Verb == lease.TakeOver {
			h.cfg.Log.Warn("the owner of a protected instance is silent", "instance", i.Name, "project", i.Project, "member", view.MemberName(i.MemberID), "step", c.Verb)
		} else if c.Verb == state.LeaseAdopt {
			h.cfg.Log.Info("the owner of a protected instance has shut down, and is not back; taking over",
				"instance", i.Name, "project", i.Project, "member", view.MemberName(i.MemberID))
		} else if c.Verb == state.LeaseAwait {
			h.cfg.Log.Warn("the owner of a protected instance has not booted since all members lost power; waiting for it",
				"instance", i.Name, "project", i.Project, "member", view.MemberName(i.MemberID), "grace", view.FailoverGrace())
		}
	}
	return true, errors.Join(unsaved, h.cfg.propose(ctx, changes))
}

// attended returns the rows that this member is the armed holder of, may adopt, has to drain, or has to confirm.
func (h *Holder) attended(view *state.View) (rows []*state.Replication) {
	member, armed, draining := h.cfg.Store.ID(), map[string]time.Time{}, map[string]time.Time{}
	released := map[string]time.Time{}
	for _, r := range view.Replications() {
		switch p, id := r.Protection, r.Instance; {
		case r.Phase().IsArmed() && r.Holder == member:
			armed[id] = h.armed[id]
			if armed[id].IsZero() {
				armed[id] = time.Now()
			}
		case r.Phase() == state.PhaseReleased && r.Holder == member:
			released[id] = h.released[id]
		case p.Draining && r.Owner == member:
			draining[id] = h.draining[id]
		case p.Unconfirmed != member:
			continue
		}
		rows = append(rows, r)
	}
	h.armed, h.draining, h.released = armed, draining, released
	return rows
}

// wants reports whether this member should take over an instance, apart from the grace period. The caller holds h.mu.
func (h *Holder) wants(view *state.View, r *state.Replication, failed map[string]bool) bool {
	failedAt := h.cfg.Now().Add(-r.Protection.Timeout.Silence())
	return failed[r.Owner] && !h.retiring.Load() && h.isSilent(r) && !h.isSuspended(r) && view.CheckClaim(r, failedAt) == nil
}

// isDue reports whether a row needs more than promises.
func (h *Holder) isDue(view *state.View, r *state.Replication, failed map[string]bool) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	p := r.Protection
	pending := p.Seq < h.holderOf(r.Instance).Claim || p.Timeout.Less(view.FailoverTimeout())
	return r.Phase() != state.PhaseArmed || pending || view.FailoverObstacle(r) != "" || h.wants(view, r, failed)
}

// step returns the changes to propose. The claims among them must be saved first.
func (h *Holder) step(view *state.View, rows []*state.Replication, failed map[string]bool) (changes []state.LeaseChange) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, r := range rows {
		id, holder := r.Instance, h.holderOf(r.Instance)
		since, draining := h.draining[id]
		releasedAt, released := h.released[id]
		switch {
		case released && releasedAt.IsZero():
			h.released[id] = time.Now()
		case released && time.Since(releasedAt) >= state.ReleaseGrace && !h.retiring.Load() && view.CheckClaim(r, h.cfg.Now()) == nil:
			changes = append(changes, change(r, state.LeaseAdopt))
		case draining && since.IsZero():
			holder.Claim = max(holder.Claim, r.Protection.Seq)
		case draining && time.Since(since) >= r.Protection.Timeout.Wait():
			changes = append(changes, change(r, state.LeaseDrained))
		case !r.Phase().IsArmed() || r.Holder != holder.Member:
		case view.FailoverObstacle(r) != "": // the owner's daemon may be dead
			changes = append(changes, change(r, state.LeaseDisarm))
		default:
			if command, ok := h.stepArmed(view, r, holder, h.wants(view, r, failed)); ok {
				changes = append(changes, state.LeaseChange{Instance: id, Command: command})
			}
		}
		if holder.Claim > 0 {
			h.holders[id] = holder
		}
	}
	return changes
}

// stepArmed returns the next command for an armed lease. The caller holds h.mu.
func (h *Holder) stepArmed(view *state.View, r *state.Replication, holder *lease.Holder, wanted bool) (lease.Command, bool) {
	p := r.Protection
	if wanted && h.mayHaveShutDown(view, r) {
		h.suspend(view, r, state.SuspendedByCluster)
		wanted = false
	}
	if wanted && h.inGrace(view, r.Owner) {
		return lease.Command{Verb: state.LeaseAwait, Seq: p.Seq}, r.Phase() != state.PhaseAwaiting
	}
	command, ok := holder.Step(r.Lease(), wanted, time.Since(h.started))
	switch {
	case ok || wanted:
		return command, ok
	case r.Phase() == state.PhaseAwaiting: // the owner's daemon cancels it too, but may be dead
		return lease.Command{Verb: lease.Cancel, Seq: p.Seq}, h.silence(r.Owner) < p.Timeout.Silence()
	}
	timeout := view.FailoverTimeout()
	return lease.Command{Verb: lease.Extend, Seq: p.Seq, Timeout: timeout}, p.Timeout.Less(timeout)
}

// save writes the claims if they have changed, without those of deleted instances. view must be linearizable. Promises do
// not wait for the disk.
func (h *Holder) save(view *state.View) error {
	next := claims{Member: h.cfg.Store.ID(), Claims: map[string]uint64{}}
	h.mu.Lock()
	for id, holder := range h.holders {
		if _, exists := view.Instance(id); exists && holder.Member == next.Member {
			next.Claims[id] = holder.Claim
		} else {
			delete(h.holders, id)
		}
	}
	h.mu.Unlock()
	if maps.Equal(next.Claims, h.saved.Claims) && (next.Member == h.saved.Member || len(next.Claims) == 0) {
		return nil
	}
	err := h.cfg.Ballast.Retry(func() error { return next.write(h.cfg.Dir) })
	if err == nil {
		h.saved = next
	}
	return err
}
