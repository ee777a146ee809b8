package state

import (
	"maps"
	"slices"

	"github.com/hashicorp/go-memdb"

	"incusd/api"
)

// A SnapshotPart is the snapshot of a custom volume that was taken at the same moment as that of an instance. It has a row of its
// own, and does not know of the instance's snapshot, so it can be renamed, moved or deleted like any other.
type SnapshotPart struct {
	// ID is that of the volume's snapshot.
	ID string `json:"id"`
	// Pool and Volume are the names by which the devices in the instance's snapshot refer to the volume.
	Pool   string `json:"pool"`
	Volume string `json:"volume"`
}

// createParts adds the rows for SnapshotCreate.Volumes. Each gets the name of the instance's snapshot s, or a similar one.
func (tx *transaction) createParts(p Subject, s *Snapshot, volumes map[string]string) error {
	for _, id := range slices.Sorted(maps.Keys(volumes)) {
		if p.Instance == nil {
			return badRequest("Only the snapshot of an instance can include volumes")
		}
		e, err := tx.volumeBeside(p.Instance, id)
		if err != nil {
			return err
		}
		part := SnapshotCreate{ID: volumes[id], Parent: id, Pattern: s.Name, ExpiresAt: s.ExpiresAt}
		part.scheduledPart = s.IsScheduled() && tx.has(FeatureScheduledParts)
		if _, err := applySnapshotCreate(tx, &part); err != nil {
			return err
		}
		s.Parts = append(s.Parts, SnapshotPart{ID: volumes[id], Pool: e.Pool, Volume: e.Name})
	}
	return nil
}

// partRow returns the row of a part of s, unless that was deleted or its volume has left the project.
func partRow(txn *memdb.Txn, s *Snapshot, part SnapshotPart) (*Snapshot, bool) {
	row, ok := snapshotTable.get(txn, primary, part.ID)
	if !ok || row.Phase == SnapshotDeleting || row.Project != ownerOf(txn, s.Project, ProjectFeatureVolumes) {
		return nil, false
	}
	return row, true
}

// SnapshotOfPart returns the row of a part of s, unless that was deleted or its volume has left the project.
func (v *View) SnapshotOfPart(s *Snapshot, part SnapshotPart) (*Snapshot, bool) {
	return partRow(v.txn, s, part)
}

// partRows returns the parts of s that partRow finds.
func partRows(txn *memdb.Txn, s *Snapshot) (rows []*Snapshot) {
	for _, part := range s.Parts {
		if row, ok := partRow(txn, s, part); ok {
			rows = append(rows, row)
		}
	}
	return rows
}

// parentsOfSnapshot returns the parent of a snapshot, and those of its parts.
func (tx *readTx) parentsOfSnapshot(id string) []string {
	s, ok := snapshotTable.get(tx.Txn, primary, id)
	if !ok {
		return []string{""}
	}
	parents := []string{s.Parent}
	for _, row := range partRows(tx.Txn, s) {
		parents = append(parents, row.Parent)
	}
	return parents
}

// completeParts completes the parts together with s, whose data are written last.
func (tx *transaction) completeParts(s *Snapshot, by *api.EventRequestor) {
	for _, row := range partRows(tx.Txn, s) {
		if p, _ := subjectByID(tx.Txn, row.Parent); row.Phase == SnapshotCreating {
			tx.completeSnapshot(p, row, by)
		}
	}
}

// deleteParts begins the deletion of the parts of s.
func (tx *transaction) deleteParts(s *Snapshot) error {
	for _, row := range partRows(tx.Txn, s) {
		if err := checkNotMoving(tx.Txn, row.Parent); err != nil {
			return err
		}
		p, _ := subjectByID(tx.Txn, row.Parent)
		tx.beginSnapshotDeletion(p, row)
	}
	return nil
}

// expirePartsWith gives the parts of s its expiry. They expire by themselves, so also after their instance was deleted.
func (tx *transaction) expirePartsWith(s *Snapshot) {
	for _, row := range partRows(tx.Txn, s) {
		next := *row
		next.ExpiresAt = s.ExpiresAt
		snapshotTable.put(tx, &next)
	}
}

// ResolveParts returns the rows of the parts of an instance's snapshot, and a copy of that snapshot whose devices have the current
// names of their volumes. It fails with api.NotFound if a part is gone.
func (v *View) ResolveParts(i *Instance, s *Snapshot) (settings *Snapshot, parts []*Snapshot, err error) {
	next, had := *s, *s.Instance
	had.Devices = maps.Clone(had.Devices)
	next.Instance = &had
	for _, part := range s.Parts {
		row, ok := partRow(v.txn, s, part)
		if !ok {
			return nil, nil, api.Errorf(api.NotFound, "Snapshot %s/%s is incomplete: its snapshot of the volume %q was deleted or moved away",
				i.Name, s.Name, part.Volume).
				WithHint("nothing was changed. To restore only the root disk: incus snapshot restore %s %s --diskonly%s",
					i.Name, s.Name, api.ProjectFlag(i.Project))
		}
		e, err := v.VolumeBeside(i, row.Parent)
		if err != nil {
			return nil, nil, err
		}
		for _, name := range slices.Sorted(maps.Keys(had.Devices)) {
			device := s.Instance.Devices[name]
			if volume, _ := SplitVolume(device["source"]); IsVolumeDevice(device) && device["pool"] == part.Pool && volume == part.Volume {
				had.Devices[name] = withVolumeName(device, e.Name)
				had.Devices[name]["pool"] = e.Pool
			}
		}
		parts = append(parts, row)
	}
	return &next, parts, nil
}
