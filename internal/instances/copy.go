package instances

import (
	"cmp"
	"context"
	"strings"

	"incusd/api"
	"incusd/internal/raftstore"
	"incusd/internal/snapshots"
	"incusd/internal/state"
	"incusd/internal/storage"
)

// PrepareCopy prepares a new instance on this member as a copy of source, which any member may own. If snap is not nil, source
// is snap.Of its parent, and that snapshot is copied. PrepareCopy gives the same guarantees as PrepareCreate.
func (s *Service) PrepareCopy(ctx context.Context, view *raftstore.View, source *state.Instance, snap *state.Snapshot, project string, post api.InstancesPost, by *api.EventRequestor) (name string, task Task, err error) {
	if post.Name == "" {
		post.Name = RandomName(view.View, project)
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
			parent := state.SnapshotParent{ID: i.ID, Pool: root.pool.Name}
			return s.cfg.Snapshots.CopyInitial(ctx, parent, originals, snapshotCopier(from.view, i, root), nil, func(ids map[string]string) ([]string, error) {
				round, err := from.copyTo(ctx, storage.Target{Pool: root.pool, Volume: root.volume, Snapshots: ids}, progress.under(progressCopy))
				return round.Missing, err
			})
		})
	}, nil
}

// An Origin is the source of a refresh, which may be in another cluster.
type Origin struct {
	// ID identifies the source across refreshes.
	ID string
	// Image is the fingerprint of its image in this cluster, if any. Of Config, the keys that describe the image are copied.
	Image  string
	Config map[string]string
	// Snapshots are the source's, oldest first. The options are those of snapshots.PlanRefresh.
	Snapshots                      []*state.Snapshot
	WithoutSnapshots, ExcludeOlder bool
	// Receive creates the target from the source.
	Receive func(context.Context, storage.Target) (storage.Round, error)
}

// CheckRefresh reports why an instance of this member cannot be refreshed now.
func (s *Service) CheckRefresh(i *state.Instance) error { return s.checkStopped(i.ID, errRunning(i)) }

// PrepareRefresh prepares a Refresh from an instance of any member.
func (s *Service) PrepareRefresh(source, i *state.Instance, options api.InstanceSource, by *api.EventRequestor) (Task, error) {
	if source.ID == i.ID {
		return nil, api.Errorf(api.BadRequest, "An instance cannot be a copy of itself")
	}
	if err := s.CheckRefresh(i); err != nil {
		return nil, err
	}
	return func(ctx context.Context, progress Progress) error {
		return s.runners.do(ctx, i.ID, opRefresh, func(r *runner) error {
			from, err := s.openSource(ctx, source.ID, "", options.AllowInconsistent)
			if err != nil {
				return err
			}
			defer from.close()
			return r.refreshFrom(ctx, Origin{
				ID: source.ID, Image: from.row.Image, Config: from.row.Config,
				Snapshots: from.view.Snapshots(source.ID), WithoutSnapshots: options.InstanceOnly, ExcludeOlder: options.RefreshExcludeOlder,
				Receive: func(ctx context.Context, target storage.Target) (storage.Round, error) {
					return from.copyTo(ctx, target, progress.under(progressCopy))
				},
			}, by)
		})
	}, nil
}

// Refresh gives a stopped instance of this member the root volume and the snapshots of its origin, and transfers only the
// differences. After a failure or a crash, the instance has its old volume or the complete new one.
func (s *Service) Refresh(ctx context.Context, id string, from Origin, by *api.EventRequestor) error {
	return s.runners.do(ctx, id, opRefresh, func(r *runner) error { return r.refreshFrom(ctx, from, by) })
}

func (r *runner) refreshFrom(ctx context.Context, from Origin, by *api.EventRequestor) error {
	view, i, err := r.loadForReplacement(ctx)
	if err != nil {
		return err
	}
	var plan snapshots.RefreshPlan
	old, err := r.rootVolume(view, i)
	if err == nil && !from.WithoutSnapshots {
		plan, err = snapshots.PlanRefresh(view, from.ID, from.Snapshots, i.ID, from.ExcludeOlder)
	}
	if err := cmp.Or(err, r.checkStopped(i.ID, errRunning(i)), r.permitCopiedSnapshots(view, i, len(plan.Missing))); err != nil {
		return err
	}
	config := map[string]string{"volatile.base_image": from.Config["volatile.base_image"], "volatile.apply_template": "copy"}
	for key, value := range from.Config {
		if strings.HasPrefix(key, "image.") {
			config[key] = value
		}
	}
	parent, _ := view.SnapshotParent(i.ID)
	return r.cfg.Snapshots.Refresh(ctx, parent, plan, snapshotCopier(view, i, old), by, func(ids map[string]string) ([]string, error) {
		var round storage.Round
		err := r.replaceRoot(ctx, from.Image, config, by, func(next *state.Instance) error {
			root, err := r.rootVolume(view, next)
			if err != nil {
				return err
			}
			target := storage.Target{Pool: root.pool, Volume: root.volume, Snapshots: ids}
			if leave, err := r.keepOutSessions(ctx, i.ID); err == nil {
				defer leave()
				target.Seed = &old.volume
			}
			round, err = from.Receive(ctx, target)
			return err
		})
		return round.Missing, err
	})
}
