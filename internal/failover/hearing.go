package failover

import (
	"context"
	"math"
	"net/http"
	"sync"
	"time"

	"incusd/internal/guard"
	"incusd/internal/lease"
	"incusd/internal/peer"
	"incusd/internal/state"
)

// askTimeout is how long a holder waits for other members to say whether they hear an owner.
const askTimeout = time.Second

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
	h.heard[owner] = time.Now()
	view := h.cfg.Store.Local()
	for id, seq := range request.Promise {
		if row, _ := view.Lease(id); row.Owner == owner && !(row.Claimed && row.Seq > seq) && h.holderOf(id).Promise(seq) {
			answer.Promised[id] = row.Seq
		}
	}
	return answer, nil
}

// Heard returns the IDs of the members whose guards this member has heard within lease.Silence.
func (h *Holder) Heard() []string {
	h.mu.Lock()
	defer h.mu.Unlock()
	ids := []string{}
	for id := range h.heard {
		if h.silence(id) < lease.Silence {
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

// failedOwners returns the owners of armed rows whose guards neither this member nor any reader has heard, by ID.
func (h *Holder) failedOwners(ctx context.Context, view *state.View, rows []*state.Replication) map[string]bool {
	failed := map[string]bool{}
	h.mu.Lock()
	for _, r := range rows {
		if since, armed := h.armed[r.Instance]; armed && min(time.Since(since), h.silence(r.Owner)) >= lease.Silence {
			failed[r.Owner] = true
		}
	}
	h.mu.Unlock()
	ctx, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()
	var calls sync.WaitGroup
	members := readers(view)
	heard := make([][]string, len(members))
	for n, m := range members {
		if len(failed) > 0 && m.ID != h.cfg.Store.ID() && !(failed[m.ID] && len(failed) == 1) {
			calls.Go(func() { // a member that does not answer has heard nobody
				_ = peer.Do(ctx, h.cfg.Peer(m), peer.Call{Method: http.MethodGet, Address: m.Address, Path: guard.Path, Agent: peer.Agent}, &heard[n])
			})
		}
	}
	calls.Wait()
	for _, ids := range heard {
		for _, id := range ids {
			delete(failed, id)
		}
	}
	return failed
}
