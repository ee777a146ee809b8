package instances

import (
	"cmp"
	"context"

	"github.com/google/uuid"

	"incusd/api"
	"incusd/internal/state"
	"incusd/internal/workload/snapshots"
)

// createWithVolumes takes a snapshot of an instance and of its attached custom volumes at one moment. It shares the instance's lock
// with copies, because two instances with a common volume must be able to freeze each other.
func (s Snapshots) createWithVolumes(ctx context.Context, id string, req snapshots.Request) (name string, err error) {
	lock, err := s.runners.readLockAfter(ctx, id, true, (*operation).isBackground)
	if err != nil {
		return "", err
	}
	defer lock.unlock()
	view, i, err := s.findOwned(ctx, id)
	if err == nil {
		err = cmp.Or(s.checkComplete(view, i), view.CheckNotMoving(id))
	}
	if err != nil {
		return "", err
	}
	return lock.snapshotGroup(ctx, view, i, nil, req)
}

// snapshotGroup takes a snapshot of the locked instance with the attached volumes that include selects, or with all if that is nil.
func (l *readLock) snapshotGroup(
	ctx context.Context, view *state.View, i *state.Instance, include func(*state.Entity) bool, req snapshots.Request,
) (name string, err error) {
	g, err := l.openGroup(ctx, view, i, include, opSnapshot)
	if err != nil {
		return "", err
	}
	defer g.close()
	req.Volumes = map[string]string{}
	ids := make([]string, len(g.sources))
	for n, row := range g.volumes {
		ids[n+1] = uuid.NewString()
		req.Volumes[row.ID] = ids[n+1]
	}
	parent, _ := view.Subject(i.ID)
	return l.r.cfg.Snapshots.Create(ctx, parent, req, func(id string) error {
		ids[0] = id
		return l.r.cfg.Volumes.CreateSnapshots(ctx, g.sources, ids, g.freezer())
	})
}

// ShowSnapshotWithVolumes is ShowSnapshot with the snapshots of custom volumes that belong to it. Archives and copies lack those.
func ShowSnapshotWithVolumes(view *state.View, i *state.Instance, snap *state.Snapshot) api.InstanceSnapshot {
	shown := ShowSnapshot(view, i, snap)
	for _, part := range snap.Parts {
		volume := api.InstanceSnapshotVolume{Pool: part.Pool, Name: part.Volume}
		if row, ok := view.SnapshotOfPart(snap, part); ok {
			parent, _ := view.Subject(row.Parent)
			volume = api.InstanceSnapshotVolume{Pool: parent.Pool, Name: parent.Name, Snapshot: row.Name}
		}
		shown.Volumes = append(shown.Volumes, volume)
	}
	return shown
}
