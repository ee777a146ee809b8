package remotecopy

import (
	"cmp"
	"context"
	"time"

	"incusd/api"
	"incusd/internal/host/storage"
	"incusd/internal/raftstore"
	"incusd/internal/state"
	"incusd/internal/workload/entities"
	"incusd/internal/workload/volumes"
)

// PrepareReceiveVolume is PrepareReceiveInstance for a custom volume.
func (s *Service) PrepareReceiveVolume(ctx context.Context, view *raftstore.View, at entities.VolumeAt, existing *state.Entity, post api.StorageVolumesPost, options api.StorageVolumeSource, by *api.EventRequestor) (Task, error) {
	r := volumeReceiver{
		Service: s, existing: existing, options: options, by: by, driver: view.PoolDriver(at.Pool), contentType: cmp.Or(post.ContentType, api.VolumeFilesystem),
	}
	if existing != nil {
		r.contentType = existing.Type
		return s.task(view.View, at.Project, roleTarget, api.VolumeCustom, r.refresh), s.cfg.Volumes.CheckIdle(view.View, existing, "refresh")
	}
	post.ContentType = r.contentType
	post.Config = storage.PortableConfig(r.driver, r.contentType, state.WithoutVolatile(post.Config))
	var err error
	r.fill, err = s.cfg.Entities.PrepareFill(ctx, view, at, post, time.Time{}, by)
	return s.task(view.View, at.Project, roleTarget, api.VolumeCustom, r.create), err
}

// A volumeReceiver is the target of a custom volume.
type volumeReceiver struct {
	*Service
	options             api.StorageVolumeSource
	by                  *api.EventRequestor
	driver, contentType string
	// existing is set for a refresh, and fill for a new volume.
	existing *state.Entity
	fill     func(context.Context, entities.Filler) error
}

// await returns the offer, and the drafts of its snapshots.
func (r volumeReceiver) await(ctx context.Context, session *session) (*offer, []state.Snapshot, error) {
	if r.options.Refresh { // no client moves a volume with a refresh
		session.targetIntent = api.IntentCopy
	}
	o, err := session.awaitOffer(ctx)
	if err != nil {
		return nil, nil, err
	}
	if r.options.VolumeOnly {
		o.omitSnapshots()
	}
	if o.ContentType != r.contentType {
		return nil, nil, api.Errorf(api.BadRequest, "A %.40q volume cannot be copied to a %q volume", o.ContentType, r.contentType)
	}
	drafts, err := volumes.DraftSnapshots(r.driver, r.contentType, o.VolumeSnapshots)
	return o, drafts, err
}

func (r volumeReceiver) create(ctx context.Context, session *session) error {
	o, drafts, err := r.await(ctx, session)
	if err != nil {
		return err
	}
	ids := o.copies(drafts)
	return r.fill(ctx, func(ctx context.Context, pool storage.Pool, v storage.Volume) error {
		if err := r.cfg.Snapshots.AddInitial(ctx, v.ID, drafts, r.by); err != nil {
			return err
		}
		_, err := r.receive(ctx, session, storage.Target{Pool: pool, Volume: v, Snapshots: ids})
		return err
	})
}

func (r volumeReceiver) refresh(ctx context.Context, session *session) error {
	o, drafts, err := r.await(ctx, session)
	if err != nil {
		return err
	}
	return r.cfg.Volumes.Refresh(ctx, r.existing.ID, volumes.Origin{
		ID: o.ID, Snapshots: o.originals(drafts), WithoutSnapshots: r.options.VolumeOnly, ExcludeOlder: r.options.RefreshExcludeOlder,
		Receive: func(ctx context.Context, target storage.Target) (storage.Round, error) {
			return r.receive(ctx, session, target)
		},
	}, r.by)
}
