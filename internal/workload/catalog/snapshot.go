package catalog

import (
	"context"
	"fmt"
	"slices"
	"time"

	"incusd/api"
	"incusd/internal/base/collect"
	"incusd/internal/host/storage"
	"incusd/internal/state"
)

// Each snapshot has its own record, so that taking one rewrites no other. It names its parent by ID, so that renaming the
// parent does not either.
type snapshotRecord struct {
	Parent       string    `json:"parent"`
	ExpiresAt    time.Time `json:"expires_at,omitzero"`
	CopiedFrom   string    `json:"copied_from,omitempty"`
	ImportedFrom []string  `json:"imported_from,omitempty"`
	// Run, Startup and ScheduledPart mark a scheduled snapshot, so that the newest one does not expire after a recovery.
	Run           time.Time `json:"run,omitzero"`
	Startup       bool      `json:"startup,omitempty"`
	ScheduledPart bool      `json:"scheduled_part,omitempty"`
	// Parts are the snapshots of custom volumes that were taken with that of an instance.
	Parts []partRecord `json:"parts,omitempty"`
	// Instance is nil for the snapshot of a custom volume. It has no RootDisk.
	Instance *instanceRecord `json:"instance,omitempty"`
}

type partRecord struct {
	ID     string `json:"id"`
	Pool   string `json:"pool"`
	Volume string `json:"volume"`
}

func snapshotKey(id string) string { return storage.SnapshotVolume(id).Key() }

func recordOfSnapshot(s *state.Snapshot) *record {
	r := &record{
		Key: snapshotKey(s.ID), ID: s.ID, Pool: s.Pool, Project: s.Project, Name: s.Name, Description: s.Description, Config: s.Config, CreatedAt: s.CreatedAt,
		Snapshot: &snapshotRecord{Parent: s.Parent, ExpiresAt: s.ExpiresAt, CopiedFrom: s.CopiedFrom, ImportedFrom: s.ImportedFrom},
	}
	r.Snapshot.Run, r.Snapshot.Startup, r.Snapshot.ScheduledPart = s.Run, s.Startup, s.ScheduledPart
	r.Snapshot.Parts = collect.Map(s.Parts, func(part state.SnapshotPart) partRecord { return partRecord(part) })
	if i := s.Instance; i != nil {
		r.Snapshot.Instance = &instanceRecord{Architecture: i.Architecture, Ephemeral: i.Ephemeral, Profiles: i.Profiles, Devices: i.Devices, Image: i.Image, LastUsedAt: i.LastUsedAt}
	}
	return r
}

// snapshotRow is the reverse of recordOfSnapshot.
func (p *planner) snapshotRow(u *unknownVolume) state.Snapshot {
	r := u.record
	if r == nil {
		return p.salvagedRow(u)
	}
	s := state.Snapshot{
		ID: u.volume.ID, Name: r.Name, Description: r.Description, Config: r.Config, CreatedAt: r.CreatedAt, ExpiresAt: r.Snapshot.ExpiresAt,
		CopiedFrom: r.Snapshot.CopiedFrom, ImportedFrom: r.Snapshot.ImportedFrom,
		Parts: collect.Map(r.Snapshot.Parts, func(part partRecord) state.SnapshotPart { return state.SnapshotPart(part) }),
	}
	if p.view.Has(state.FeatureScheduledParts) {
		s.Run, s.Startup, s.ScheduledPart = r.Snapshot.Run, r.Snapshot.Startup, r.Snapshot.ScheduledPart
	}
	if i := r.Snapshot.Instance; i != nil {
		s.Instance = &state.InstanceSnapshot{Architecture: i.Architecture, Ephemeral: i.Ephemeral, Profiles: i.Profiles, Devices: i.Devices, Image: i.Image, LastUsedAt: i.LastUsedAt}
	}
	return s
}

func (u *unknownVolume) isSnapshot() bool { return u.volume.Kind == storage.KindSnapshot }

// parentID returns the ID of a snapshot's parent or, if it has no record, its own.
func (u *unknownVolume) parentID() string {
	if u.record == nil {
		return u.volume.ID
	}
	return u.record.Snapshot.Parent
}

func (u *unknownVolume) createdAt() time.Time {
	if u.record == nil {
		return time.Time{}
	}
	return u.record.CreatedAt
}

// hasSnapshotRow reports whether a snapshot has a row that is not another member's.
func hasSnapshotRow(view *state.View, member, id string) bool {
	s, ok := view.Snapshot(id)
	if !ok {
		return false
	}
	parent, _ := view.Subject(s.Parent)
	_, hasOwner := view.Member(parent.MemberID)
	return parent.MemberID == member || !hasOwner
}

// planSnapshots adds each unknown snapshot to the item of its parent or, if the parent has a row already, as its own item.
func (p *planner) planSnapshots(unknown []*unknownVolume) {
	parents := map[string]int{} // the index in items, by pool and the ID in the records
	for n, it := range p.items {
		parents[it.Pool+"/"+it.recordedID] = n
	}
	slices.SortStableFunc(unknown, func(a, b *unknownVolume) int { return a.createdAt().Compare(b.createdAt()) })
	names := map[[2]string]bool{}
	for _, u := range unknown {
		at, isPlanned := parents[u.pool.Name+"/"+u.parentID()]
		parent, _ := p.view.Subject(u.parentID())
		_, hasRow := p.view.Snapshot(u.volume.ID)
		why := ""
		switch {
		case hasRow:
			why = "the database assigns it to another member"
		case u.record == nil:
			why = u.unreadable.Error()
		case !isPlanned:
			why = p.checkParent(u, parent)
		}
		if why != "" && u.content != "" && !hasRow {
			at, parent = p.salvageSnapshot(u, why)
			isPlanned, why = at >= 0, ""
			if !isPlanned {
				why = p.checkParent(u, parent)
			}
		}
		if why != "" {
			p.skipSnapshot(u, why)
			continue
		}
		if !isPlanned {
			at = len(p.items)
			p.items = append(p.items, item{parent: parent.ID})
		}
		row := p.snapshotRow(u)
		it, note := &p.items[at], ""
		if _, taken := p.view.SnapshotNamed(it.parent, row.Name); taken || names[[2]string{it.parent, row.Name}] {
			note = fmt.Sprintf("another snapshot has its name %q", row.Name)
			row.Name = fmt.Sprintf("%.50s-%.8s", row.Name, row.ID)
		}
		names[[2]string{it.parent, row.Name}] = true
		it.snapshots = append(it.snapshots, row)
		if isPlanned {
			it.SnapshotCount++
		} else {
			it.RecoverVolume = api.RecoverVolume{
				Name: parent.Name + "/" + row.Name, Type: api.RecoverSnapshot, Project: parent.Project, Pool: u.pool.Name, Reference: u.reference(), Note: note,
			}
		}
	}
}

const parentElsewhere = "its instance or volume is on another member or pool"

// checkParent describes why a snapshot cannot be added to a row; "" if it can.
func (p *planner) checkParent(u *unknownVolume, parent state.Subject) string {
	switch {
	case parent.ID != "" && (parent.MemberID != p.member || parent.Pool != u.pool.Name):
		return parentElsewhere
	case !parent.Ready:
		return "its instance or volume was not found"
	}
	return ""
}

func (p *planner) skipSnapshot(u *unknownVolume, why string) {
	skipped := api.RecoverVolume{Type: api.RecoverSnapshot, Pool: u.pool.Name, Reference: u.reference(), Note: why}
	if u.record != nil {
		skipped.Name, skipped.Project = u.record.Name, u.record.Project
	}
	p.skipped = append(p.skipped, skipped)
}

// importSnapshots adds the snapshots of an item whose parent has its row. Those that are left after a failure are items of
// their own in the next scan.
func (s *Service) importSnapshots(ctx context.Context, it item, by *api.EventRequestor) error {
	parent, _ := s.cfg.Store.Local().Subject(it.parent)
	for _, body := range state.SnapshotBatches(state.SnapshotAdd{Parent: it.parent, Generation: parent.Generation, Recovered: true}, it.snapshots) {
		if err := s.cfg.ProposeWithin(ctx, stepTimeout, state.KindSnapshotAdd, body, by); err != nil {
			return err
		}
	}
	return nil
}

// snapshotsDiscardedWith returns the unknown snapshots of an unknown volume, unless they may also be those of a row or of
// another volume.
func snapshotsDiscardedWith(view *state.View, u *unknownVolume, unknown []*unknownVolume) (own []*unknownVolume) {
	if u.record == nil || u.isSnapshot() {
		return nil
	}
	if _, hasRow := view.Subject(u.record.ID); hasRow {
		return nil
	}
	for _, other := range unknown {
		switch {
		case other == u || other.record == nil:
		case other.record.ID == u.record.ID:
			return nil
		case other.isSnapshot() && other.record.Snapshot.Parent == u.record.ID:
			own = append(own, other)
		}
	}
	return own
}
