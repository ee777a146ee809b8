package remotecopy

import (
	"errors"
	"fmt"
	"time"

	"github.com/google/uuid"

	"incusd/api"
	"incusd/internal/state"
)

// An offer describes the source. The settings of the copy itself are those in the request to the target.
type offer struct {
	// ID is that of the instance or volume. A refresh recognizes the snapshots of earlier copies by it.
	ID string `json:"id"`
	// SnapshotIDs name the snapshots on the data socket, oldest first. They correspond to the list of the source's kind.
	SnapshotIDs []string `json:"snapshot_ids,omitempty"`

	Instance          *api.Instance          `json:"instance,omitempty"`
	InstanceSnapshots []api.InstanceSnapshot `json:"instance_snapshots,omitempty"`
	// Protected says that the instance must not be deleted, and that the client has not declared the transfer a copy.
	Protected bool `json:"protected,omitempty"`

	ContentType     string                      `json:"content_type,omitempty"`
	VolumeSnapshots []api.StorageVolumeSnapshot `json:"volume_snapshots,omitempty"`
}

// check validates the structure of an offer. The drafts of the target validate the settings.
func (o *offer) check(kind string) error {
	var names []string
	var times []time.Time
	switch {
	case kind == api.VolumeCustom:
		for _, s := range o.VolumeSnapshots {
			names = append(names, s.Name)
			times = append(times, s.CreatedAt)
			if s.ExpiresAt != nil {
				times = append(times, *s.ExpiresAt)
			}
		}
	case o.Instance == nil:
		return errors.New("the offer has no instance")
	default:
		times = append(times, o.Instance.CreatedAt, o.Instance.LastUsedAt)
		for _, s := range o.InstanceSnapshots {
			names = append(names, s.Name)
			times = append(times, s.CreatedAt, s.LastUsedAt, s.ExpiresAt)
		}
	}
	switch {
	case uuid.Validate(o.ID) != nil:
		return errors.New("the offer has no valid ID")
	case len(names) != len(o.SnapshotIDs) || len(names) > state.MaxSnapshots:
		return fmt.Errorf("the offer has %d snapshots and %d IDs", len(names), len(o.SnapshotIDs))
	}
	for _, t := range times {
		if year := t.UTC().Year(); year < 1 || year > 9999 { // the replicated state could not encode it
			return fmt.Errorf("the year %d is out of range", year)
		}
	}
	seenNames, seenIDs := map[string]bool{}, map[string]bool{}
	for n, name := range names {
		id := o.SnapshotIDs[n]
		if api.ValidateSnapshotName(name) != nil || uuid.Validate(id) != nil || seenNames[name] || seenIDs[id] {
			return fmt.Errorf("snapshot %+.80q has an invalid or duplicate name or ID", name)
		}
		seenNames[name], seenIDs[id] = true, true
	}
	return nil
}

// omitSnapshots reduces the offer to the instance or volume itself.
func (o *offer) omitSnapshots() {
	o.SnapshotIDs, o.InstanceSnapshots, o.VolumeSnapshots = nil, nil, nil
}

// copies marks the drafts of the offered snapshots as copies, and maps the offered IDs to theirs.
func (o *offer) copies(drafts []state.Snapshot) map[string]string {
	ids := make(map[string]string, len(drafts))
	for n := range drafts {
		drafts[n].CopiedFrom, ids[o.SnapshotIDs[n]] = o.ID, drafts[n].ID
	}
	return ids
}

// originals returns the drafts of the offered snapshots as rows of the source, for a refresh.
func (o *offer) originals(drafts []state.Snapshot) []*state.Snapshot {
	rows := make([]*state.Snapshot, len(drafts))
	for n := range drafts {
		rows[n] = &drafts[n]
		rows[n].ID, rows[n].Parent = o.SnapshotIDs[n], o.ID
	}
	return rows
}
