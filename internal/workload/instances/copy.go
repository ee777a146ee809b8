package instances

import (
	"context"

	"incusd/api"
	"incusd/internal/config/schema"
	"incusd/internal/host/storage"
	"incusd/internal/raftstore"
	"incusd/internal/state"
)

// PrepareCopy prepares a new instance on this member as a copy of source, which any member may own. If snap is not nil, source
// is snap.Of its parent, and that snapshot is copied. PrepareCopy gives the same guarantees as PrepareCreate.
func (s *Service) PrepareCopy(ctx context.Context, view *raftstore.View, source *state.Instance, snap *state.Snapshot, project string, post api.InstancesPost, by *api.EventRequestor) (name string, task Task, err error) {
	if post.Name == "" {
		post.Name = RandomName(view.View, project)
	}
	if err := schema.CheckMemoryLimit(source.Config, post.Config); err != nil {
		return "", nil, err
	}
	i, err := s.draftCopy(ctx, view, source, project, post)
	withSnapshots := snap == nil && !post.Source.InstanceOnly && view.SnapshotCount(source.ID) > 0
	if err == nil && withSnapshots {
		err = s.permitCopiedSnapshots(view.View, i, view.SnapshotCount(source.ID))
	}
	if err != nil {
		return "", nil, err
	}
	return i.Name, func(ctx context.Context, progress Progress) error {
		snapshot := ""
		if snap != nil {
			snapshot = snap.ID
		}
		from, err := s.openSource(ctx, source.ID, snapshot, post.Source.AllowInconsistent)
		if err != nil {
			return err
		}
		defer from.close()
		var originals []*state.Snapshot
		if withSnapshots {
			originals = from.view.Snapshots(source.ID)
		}
		return s.create(ctx, state.InstanceCreate{Instance: *i}, post.Start, by, func(i *state.Instance) error {
			root, err := s.rootVolume(from.view, i)
			if err != nil {
				return err
			}
			parent := state.Subject{ID: i.ID, Pool: root.pool.Name}
			return s.cfg.Snapshots.CopyInitial(ctx, parent, originals, snapshotCopier(from.view, i, root), nil, func(ids map[string]string) ([]string, error) {
				round, err := from.copyTo(ctx, storage.Target{Pool: root.pool, Volume: root.volume, Snapshots: ids}, progress.Under(progressCopy))
				return round.Missing, err
			})
		})
	}, nil
}
