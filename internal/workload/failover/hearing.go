package failover

import (
	"cmp"
	"context"
	"math"
	"net/url"
	"slices"
	"time"

	"incusd/internal/peer"
	"incusd/internal/state"
	"incusd/internal/state/lease"
	"incusd/internal/workload/guard"
)

// HeardEndpoint lists the members whose guards a member has heard.
var HeardEndpoint = peer.Get[[]string](guard.RenewEndpoint.Path)

// The parameter Within of HeardEndpoint is a duration for Heard, or SinceBoot for Seen.
const (
	Within    = "within"
	SinceBoot = "boot"
)

// Renew answers the guard of a member.
func (h *Holder) Renew(ctx context.Context, owner string, request guard.Renewal) (guard.Answer, error) {
	answer := guard.Answer{Promised: map[string]uint64{}, Rows: map[string]lease.Row{}}
	if len(request.Read) > 0 {
		view, err := h.cfg.read(ctx)
		if err != nil { // this does not count as hearing: it renews nothing, and must not prevent a takeover
			return answer, err
		}
		for _, id := range request.Read {
			if row, ok := view.Lease(id); ok || row.Owner != owner {
				answer.Rows[id] = row
			}
		}
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	view := h.cfg.Store.Local()
	if h.silence(owner) > returnTime {
		h.heardSince[owner] = time.Now()
	}
	h.heard[owner], h.seen[owner] = time.Now(), true
	for _, id := range request.ShuttingDown {
		if r, ok := view.Replication(id); ok && r.Owner == owner {
			h.suspend(view.View, r, state.SuspendedByOwner)
		}
	}
	for _, id := range request.Read {
		h.checkAge(view.View, owner, id)
	}
	for id, seq := range request.Promise {
		h.checkAge(view.View, owner, id)
		if row, _ := view.Lease(id); row.Owner == owner && !(row.Claimed && row.Seq > seq) && h.holderOf(id).Promise(seq) {
			answer.Promised[id] = row.Seq
		}
	}
	return answer, nil
}

// Heard returns the IDs of the members whose guards this member has heard within a time; 0 means the default.
func (h *Holder) Heard(within time.Duration) []string {
	within = cmp.Or(within, lease.DefaultTimeout.Silence())
	h.mu.Lock()
	defer h.mu.Unlock()
	ids := []string{}
	for id := range h.heard {
		if h.silence(id) < within {
			ids = append(ids, id)
		}
	}
	return ids
}

// silence returns the time since the last request of a member's guard. The caller holds h.mu.
func (h *Holder) silence(member string) time.Duration {
	if at, ok := h.heard[member]; ok {
		return time.Since(at)
	}
	return math.MaxInt64
}

// isSilent reports whether this member has not heard the owner of an armed row for long enough. The caller holds h.mu.
func (h *Holder) isSilent(r *state.Replication) bool {
	since, armed := h.armed[r.Instance]
	return armed && min(time.Since(since), h.silence(r.Owner)) >= r.Protection.Timeout.Silence()
}

// failedOwners returns the owners of armed rows whose guards neither this member nor any reader has heard, by ID.
func (h *Holder) failedOwners(ctx context.Context, view *state.View, rows []*state.Replication) map[string]bool {
	failed := map[string]bool{}
	var silence time.Duration
	h.mu.Lock()
	for _, r := range rows {
		if h.isSilent(r) {
			failed[r.Owner] = true
			silence = max(silence, r.Protection.Timeout.Silence())
		}
	}
	h.mu.Unlock()
	if len(failed) == 0 {
		return failed
	}
	others := slices.DeleteFunc(readers(view), func(m *state.Member) bool { return failed[m.ID] && len(failed) == 1 })
	for _, ids := range h.ask(ctx, others, silence.String(), min(silence/5, time.Second)) {
		for _, id := range ids {
			delete(failed, id)
		}
	}
	return failed
}

// ask returns the members that each of some other members has heard, by ID. It omits those that do not answer in time.
func (h *Holder) ask(ctx context.Context, members []*state.Member, within string, timeout time.Duration) map[string][]string {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	others := slices.DeleteFunc(slices.Clone(members), func(m *state.Member) bool { return m.ID == h.cfg.Store.ID() })
	answers := map[string][]string{}
	for m, heard := range HeardEndpoint.With("?"+url.Values{Within: {within}}.Encode()).CallAll(ctx, h.cfg.Peer, others, peer.None{}) {
		answers[m.ID] = heard
	}
	return answers
}
