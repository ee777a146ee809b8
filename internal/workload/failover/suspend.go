package failover

import (
	"context"
	"errors"
	"maps"
	"path/filepath"
	"time"

	"incusd/internal/base/durable"
	"incusd/internal/controller"
	"incusd/internal/state"
)

// A takeover may come long after the owner's failure, as when the quorum was lost too, and no member may remember when the owner
// was last alive. So the members record the opposite while they can: that the owner has outlived its replica. They do so on disk
// first, because there may be no quorum.

// suspensions is the content of a member's file.
type suspensions struct {
	// Pending has the suspensions that are not committed yet, by instance ID.
	Pending map[string]state.SuspensionReport `json:"pending,omitempty"`
	// ShutDownAt is the end of this host's last clean shutdown; see Holder.mayHaveShutDown.
	ShutDownAt time.Time `json:"shut_down_at,omitzero"`
}

func suspensionsPath(dir string) string { return filepath.Join(dir, "suspensions.json") }

// suspend keeps an instance from being taken over until its next round. The caller holds h.mu.
func (h *Holder) suspend(view *state.View, r *state.Replication, cause state.Suspension) {
	if view.Has(state.FeatureSuspensions) && !h.isSuspended(r) {
		h.suspensions.Pending[r.Instance] = state.SuspensionReport{Cause: cause, Rounds: r.Rounds}
		h.suspended.Notify()
	}
}

// isSuspended includes a suspension that is not committed yet. The caller holds h.mu.
func (h *Holder) isSuspended(r *state.Replication) bool {
	report, pending := h.suspensions.Pending[r.Instance]
	return r.Protection.Suspended != "" || pending && report.Rounds == r.Rounds
}

// returnTime is how long an owner has for a round, or for reporting that its pool is lost, if its replica has become too old while
// it was silent. Such a replica lacks no more writes than before.
const returnTime = time.Minute

// checkAge suspends the failover of an instance whose owner is renewing its lease, if the replica is too old. A container that
// is down for lack of a pool writes nothing, so its replica does not age. The caller holds h.mu.
func (h *Holder) checkAge(view *state.View, owner, id string) {
	r, ok := view.Replication(id)
	if !ok || r.Owner != owner || !r.IsTooOld(h.cfg.Now()) || view.IsDownForPool(r) {
		return
	}
	if back := time.Since(h.heardSince[owner]); back >= returnTime || !r.IsTooOld(h.cfg.Now().Add(-back)) {
		h.suspend(view, r, state.SuspendedByAge)
	}
}

// recordShutdown is called after Run has returned.
func (h *Holder) recordShutdown() {
	record := h.cloneSuspensions()
	record.ShutDownAt = h.cfg.Now()
	if err := h.cfg.writeRecord(suspensionsPath(h.cfg.Dir), record); err != nil {
		h.cfg.Log.Warn("cannot record the shutdown; the next boot treats it as a power failure", "err", err)
	}
}

// forgetShutdown is called when all owners have outlasted this host's last shutdown. The caller holds h.mu.
func (h *Holder) forgetShutdown() {
	if !h.suspensions.ShutDownAt.IsZero() {
		h.suspensions.ShutDownAt = time.Time{}
		h.suspended.Notify()
	}
}

// mayHaveShutDown reports whether a silent owner may have been the last member to shut down, which leaves it nobody to tell. Since
// the last round, this member has shut down, and all that knew the owner have been off. The caller holds h.mu.
func (h *Holder) mayHaveShutDown(view *state.View, r *state.Replication) bool {
	return view.Has(state.FeatureSuspensions) && !h.seen[r.Owner] && !r.Last.CapturedAt.After(h.suspensions.ShutDownAt)
}

// commitSuspensions saves and proposes the pending suspensions until ctx ends.
func (h *Holder) commitSuspensions(ctx context.Context) {
	saved := h.recorded
	loop := controller.Loop{Wake: h.suspended, Retry: time.Second, Failure: "cannot record that failover is suspended; retrying"}
	loop.Run(ctx, h.cfg.Env, func(ctx context.Context, _ *controller.Pass) error {
		now := h.cloneSuspensions()
		var unsaved error
		if !maps.Equal(now.Pending, saved.Pending) || !now.ShutDownAt.Equal(saved.ShutDownAt) {
			unsaved = h.cfg.writeRecord(suspensionsPath(h.cfg.Dir), now)
		}
		if unsaved == nil {
			saved = now
		}
		if len(now.Pending) == 0 {
			return unsaved
		}
		body := state.FailoverSuspend{Instances: now.Pending}
		if err := h.cfg.ProposeWithin(ctx, storeTimeout, state.KindFailoverSuspend, body, nil); err != nil {
			return errors.Join(unsaved, err)
		}
		h.mu.Lock()
		defer h.mu.Unlock()
		maps.DeleteFunc(h.suspensions.Pending, func(id string, report state.SuspensionReport) bool { return now.Pending[id] == report })
		h.suspended.Notify() // the next pass updates the file
		return nil
	})
}

func (h *Holder) cloneSuspensions() suspensions {
	h.mu.Lock()
	defer h.mu.Unlock()
	return suspensions{Pending: maps.Clone(h.suspensions.Pending), ShutDownAt: h.suspensions.ShutDownAt}
}

// readRecord leaves value alone if there is no file, and logs a damaged one.
func (c Config) readRecord(path string, value any) {
	if err := durable.IgnoreMissing(durable.ReadJSON(path, value)); err != nil {
		c.Log.Error("ignoring a damaged failover record", "path", path, "err", err)
	}
}

// writeRecord durably replaces a file in Dir, also on a full disk.
func (c Config) writeRecord(path string, value any) error {
	return c.Ballast.Retry(func() error {
		if err := makeDir(c.Dir); err != nil {
			return err
		}
		return durable.WriteJSON(path, value)
	})
}
