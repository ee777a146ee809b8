package instances

import (
	"context"

	"incusd/api"
	"incusd/internal/config/schema"
	"incusd/internal/host/storage"
	"incusd/internal/raftstore"
	"incusd/internal/state"
	"incusd/internal/workload/transferconn"
)

// PrepareCopy prepares a new instance on this member as a copy of source, which any member may own. If snap is not nil, source
// is snap.Of its parent, and that snapshot is copied. PrepareCopy gives the same guarantees as PrepareCreate, also for the copy's
// custom volumes; see planVolumes. It adds its warnings to ctx.
func (s *Service) PrepareCopy(
	ctx context.Context, view *raftstore.View, source *state.Instance, snap *state.Snapshot, project string, post api.InstancesPost,
	by *api.EventRequestor,
) (name string, task Task, err error) {
	if post.Name == "" {
		post.Name = RandomName(view.View, project)
	}
	if err := schema.CheckMemoryLimit(source.Config, post.Config); err != nil {
		return "", nil, err
	}
	i, err := s.draftCopy(ctx, view, source, project, post, by)
	withSnapshots := snap == nil && !post.Source.InstanceOnly && view.SnapshotCount(source.ID) > 0
	if err == nil && withSnapshots {
		err = s.permitCopiedSnapshots(view.View, i, view.SnapshotCount(source.ID))
	}
	if err != nil {
		return "", nil, err
	}
	volumes, err := s.planVolumes(ctx, view, source, snap, i, post.Source.SharedDisks, by)
	if err != nil {
		return "", nil, err
	}
	request := transferconn.CopyRequest{AllowInconsistent: post.Source.AllowInconsistent}
	if snap != nil {
		request.Snapshot = snap.ID
	}
	for _, v := range volumes {
		request.Volumes = append(request.Volumes, v.from)
	}
	return i.Name, func(ctx context.Context, progress Progress) error {
		from, err := s.openSource(ctx, source.ID, request)
		if err != nil {
			return err
		}
		defer from.close()
		var originals []*state.Snapshot
		if withSnapshots {
			originals = from.view.Snapshots(source.ID)
		}
		write := func(ctx context.Context, targets []storage.Target) error {
			root, err := s.rootVolume(from.view, i)
			if err != nil {
				return err
			}
			parent := state.Subject{ID: i.ID, Pool: root.pool.Name}
			copier := snapshotCopier(from.view, i, root)
			err = s.cfg.Snapshots.CopyInitial(ctx, parent, originals, copier, nil, func(ids map[string]string) ([]string, error) {
				all := append([]storage.Target{{Pool: root.pool, Volume: root.volume, Snapshots: ids}}, targets...)
				round, err := from.copyTo(ctx, all, progress.Under(progressCopy))
				return round.Missing, err
			})
			if err != nil {
				return err
			}
			_, had := view.Expand(source)
			return s.prepareInitialDisks(ctx, i, had, refuseCover)
		}
		return s.createWithVolumes(ctx, i, pendingVolumes(volumes), s.newSettle(i, post.Start), post.Start, by, write, nil)
	}, nil
}
