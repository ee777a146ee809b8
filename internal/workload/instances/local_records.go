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

// A mergedViewCache has the last result of withLocalRecords.
type mergedViewCache struct {
	mu           sync.Mutex
	base, result *state.View
	revision     uint64
}

// withLocalRecords returns view with the power states that this host has decided and the store lacks. Usually there are none.
func (h *host) withLocalRecords(view *raftstore.View) *raftstore.View {
	ids, revision := h.journal.ids()
	if len(ids) == 0 || !view.Loaded() {
		return view
	}
	cache := &h.merged
	cache.mu.Lock()
	defer cache.mu.Unlock()
	if cache.base != view.View || cache.revision != revision {
		cache.base, cache.revision = view.View, revision
		cache.result = view.WithInstances(ids, h.localRow)
	}
	changed := *view
	changed.View = cache.result
	return &changed
}

// WithLocalRecords returns view with this host's local records applied, for the descriptions of the REST API.
func (s Status) WithLocalRecords(view *raftstore.View) *raftstore.View {
	return s.withLocalRecords(view)
}

// localView returns the local view with the local records applied; an empty one before the store is open.
func (h *host) localView() *raftstore.View { return h.withLocalRecords(h.cfg.Store.Local()) }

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
		record.Row, record.Volumes = i, volumes
		if !decided {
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
