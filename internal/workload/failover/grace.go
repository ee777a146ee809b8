package failover

import (
	"context"
	"encoding/json"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"time"

	"incusd/internal/host/bootid"
	"incusd/internal/state"
)

// After a power failure of all members, an owner that is silent may only be slow to boot, and has newer data than the replica.
// Its holder then waits for a grace period. Such a failure is recognized by what it erases: every member remembers the owners
// that it has heard, learns those that the others remember, and forgets them with its boot. As long as one member stays up,
// the memory of an owner survives.

// surveyTimeout bounds the requests of a survey.
const surveyTimeout = time.Second

// A memory is what a daemon passes on to its successor in the same boot of the host.
type memory struct {
	Boot string `json:"boot"`
	// Seen and Waited are Holder.seen, and the time since Holder.graceBegun.
	Seen   []string      `json:"seen"`
	Waited time.Duration `json:"waited,omitempty"`
}

func memoryPath(dir string) string { return filepath.Join(dir, "memory.json") }

// SaveMemory tells the next daemon, after a clean exit of this one, that the host has stayed up. The boot ID alone would not
// prove that, because a member that is itself a container keeps it through a reboot. After a crash the next daemon asks the
// other members.
func (h *Holder) SaveMemory() {
	if h.retiring.Load() {
		h.recordShutdown()
		return
	}
	m := memory{Boot: bootid.Read("/"), Seen: h.Seen()}
	if len(m.Seen) == 0 {
		return
	}
	h.mu.Lock()
	if !h.graceBegun.IsZero() {
		m.Waited = time.Since(h.graceBegun)
	}
	h.mu.Unlock()
	data, err := json.Marshal(m)
	if err == nil {
		err = makeDir(h.cfg.Dir)
	}
	if err == nil { // without a sync, because it is void after a reboot
		err = os.WriteFile(memoryPath(h.cfg.Dir), data, 0o600)
	}
	if err != nil {
		h.cfg.Log.Warn("cannot record the members that were heard since the boot", "err", err)
	}
}

// restoreMemory consumes the result of SaveMemory, if there is one.
func (h *Holder) restoreMemory() {
	var m memory
	data, err := os.ReadFile(memoryPath(h.cfg.Dir))
	if err != nil || os.Remove(memoryPath(h.cfg.Dir)) != nil || json.Unmarshal(data, &m) != nil || m.Boot != bootid.Read("/") {
		return
	}
	for _, id := range m.Seen {
		h.seen[id] = true
	}
	if m.Waited > 0 {
		h.graceBegun = time.Now().Add(-m.Waited)
	}
}

// Seen returns the IDs of the members that are known to have been up since all members last lost power.
func (h *Holder) Seen() []string {
	h.mu.Lock()
	defer h.mu.Unlock()
	return slices.AppendSeq([]string{}, maps.Keys(h.seen))
}

// survey asks other members about the owners of armed leases that this member has not seen. Readers do so for all leases,
// because a guard is normally heard by its holders alone, and those may reboot.
func (h *Holder) survey(ctx context.Context, view *state.View) (busy bool, err error) {
	self, asked := h.cfg.Store.ID(), readers(view)
	isReader := slices.ContainsFunc(asked, func(m *state.Member) bool { return m.ID == self })
	var unseen []*state.Replication
	hasSeenOne := false
	h.mu.Lock()
	for _, r := range view.Replications() {
		if !r.Phase().IsArmed() || r.Owner == self || !isReader && r.Holder != self {
			continue
		}
		if h.seen[r.Owner] {
			hasSeenOne = true
			continue
		}
		unseen = append(unseen, r)
		for _, id := range []string{r.Owner, r.Holder} {
			if m, ok := view.Member(id); ok && !slices.Contains(asked, m) {
				asked = append(asked, m)
			}
		}
	}
	if hasSeenOne && len(unseen) == 0 {
		h.forgetShutdown()
	}
	h.mu.Unlock()
	if len(unseen) == 0 {
		return false, nil
	}
	answers := h.ask(ctx, asked, SinceBoot, surveyTimeout)
	h.mu.Lock()
	defer h.mu.Unlock()
	for member, ids := range answers {
		for _, id := range append(ids, member) {
			h.seen[id] = true
		}
	}
	hasAnswered := func(id string) bool { _, ok := answers[id]; return ok || id == self }
	for _, r := range unseen { // the holder may have crashed before the others shut down
		if h.mayHaveShutDown(view, r) && hasAnswered(r.Holder) && view.HasQuorumWithout(r.Owner, hasAnswered) {
			h.suspend(view, r, state.SuspendedByCluster)
		}
	}
	return true, nil
}

// inGrace reports whether a silent owner may still be booting. The period begins with the first call for such an owner, which
// follows a linearizable read: without a quorum nothing could be taken over anyway. The caller holds h.mu.
func (h *Holder) inGrace(view *state.View, owner string) bool {
	if h.seen[owner] {
		return false
	}
	if h.graceBegun.IsZero() {
		h.graceBegun = time.Now()
	}
	return time.Since(h.graceBegun) < view.FailoverGrace()
}
