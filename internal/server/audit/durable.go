package audit

import (
	"context"
	"encoding/json"
	"maps"
	"slices"
	"time"

	"github.com/google/uuid"

	"incusd/api"
	"incusd/internal/state"
)

// A Disk stores the entries of Record until the audit log has them; *localstore.Store implements it.
type Disk interface {
	PendingAudit() (map[string]json.RawMessage, error)
	SetPendingAudit(entries map[string]json.RawMessage) error
}

// Recover queues the entries that an earlier daemon has left on disk. It must be called before Record and Run.
func (r *Recorder) Recover(disk Disk) {
	r.disk = disk
	stored, err := disk.PendingAudit()
	if err != nil {
		r.env.Log.Error("cannot read the pending audit entries", "err", err)
	}
	var all []api.AuditEntry
	for data := range maps.Values(stored) {
		var e api.AuditEntry
		if json.Unmarshal(data, &e) == nil {
			all = append(all, e)
		}
	}
	slices.SortFunc(all, func(a, b api.AuditEntry) int { return a.Time.Compare(b.Time) })
	for _, e := range all {
		r.enqueue(e, true) // the rest stays on disk for the next daemon
	}
}

// Record writes an entry for an act of this member. The entry outlasts a lost quorum, a crash and a reboot. With await, Record blocks
// until the log has it, for proposeTime at most.
func (r *Recorder) Record(ctx context.Context, e api.AuditEntry, await bool) {
	e.ID, e.Time, e.Result = uuid.NewString(), r.env.Now().UTC(), api.AuditSuccess
	if view := r.env.Store.Local(); view.Loaded() {
		e.Number = view.LastAudit()
	}
	e = state.TruncateAudit(e)
	data, err := json.Marshal(e)
	if err == nil {
		err = r.disk.SetPendingAudit(map[string]json.RawMessage{e.ID: data})
	}
	if err != nil {
		r.env.Log.Warn("cannot save an audit entry on this host; keeping it in memory", "err", err)
	}
	written := r.enqueue(e, err == nil)
	if written == nil {
		r.giveUp(e)
		r.forget([]waiting{{entry: e, stored: true}})
	} else if await {
		select {
		case <-written:
		case <-ctx.Done():
		case <-time.After(proposeTime):
		}
	}
}

// forget deletes entries from the disk. One that stays is harmless, because the log recognizes it.
func (r *Recorder) forget(all []waiting) {
	deleted := map[string]json.RawMessage{}
	for _, w := range all {
		if w.stored {
			deleted[w.entry.ID] = nil
		}
	}
	if len(deleted) > 0 {
		_ = r.disk.SetPendingAudit(deleted)
	}
}
