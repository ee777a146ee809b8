package instances

import (
	"sync"

	"incusd/internal/raftstore"
	"incusd/internal/state"
)

// localRow returns an instance with its local record applied, or nil if there is no such instance.
func (h *host) localRow(view *state.View, id string) *state.Instance {
	i, _ := view.Instance(id)
	record, member := h.journal.get(id), h.cfg.Store.ID()
	if record == nil {
		return i
	}
	if i == nil && record.Row != nil && record.Row.MemberID == member {
		i = record.Row
	}
	if i == nil || view.OwnedByOther(i, member) {
		return i
	}
	i = i.Clone()
	i.Running, i.Failure = record.Running, record.Failure
	setConfig(i, record.Config)
	return i
}

// An overlayCache has the last result of Overlay.
type overlayCache struct {
	mu           sync.Mutex
	base, result *state.View
	revision     uint64
}

// Overlay returns view with the power states that this host has decided and the store lacks. Usually there are none.
func (h *host) Overlay(view *raftstore.View) *raftstore.View {
	ids, revision := h.journal.ids()
	if len(ids) == 0 || view == nil {
		return view
	}
	cache := &h.overlay
	cache.mu.Lock()
	defer cache.mu.Unlock()
	if cache.base != view.View || cache.revision != revision {
		cache.base, cache.revision, cache.result = view.View, revision, view.WithInstances(ids, h.localRow)
	}
	changed := *view
	changed.View = cache.result
	return &changed
}

// localView returns this member's replica with its local records applied; nil before the store is open.
func (h *host) localView() *raftstore.View { return h.Overlay(h.cfg.Store.Local()) }

// retainRow keeps a row that the forced removal of this member has dropped, so that the instance stays manageable. before
// is the last view that has the row.
func (h *host) retainRow(before *state.View, i *state.Instance) {
	var volumes []*state.Entity
	if i.Pending == (state.PendingOperation{Kind: state.OperationMove}) { // the removal has aborted it
		i = i.Clone()
		i.Pending = state.PendingOperation{}
	}
	_, devices := before.Expand(i)
	for _, device := range devices {
		if !state.IsVolumeDevice(device) {
			continue
		}
		if row, err := before.VolumeFor(i, device); err == nil {
			volumes = append(volumes, row)
		}
	}
	decided := h.journal.get(i.ID) != nil
	err := h.journal.update(i.ID, false, func(record *localRecord) {
		if record.Row, record.Volumes = i, volumes; !decided {
			record.Running = i.Running
		}
	})
	if err != nil {
		h.cfg.Log.Error("cannot save an instance of this removed member", "instance", i.Name, "project", i.Project, "err", err)
	}
}

// withRetainedVolumes returns view with the custom volumes that retainRow has kept for an instance, until this server rejoins.
func (h *host) withRetainedVolumes(view *state.View, id string) *state.View {
	record := h.journal.get(id)
	if record == nil || len(record.Volumes) == 0 || record.Row.MemberID != h.cfg.Store.ID() {
		return view
	}
	return view.WithVolumes(record.Volumes)
}
