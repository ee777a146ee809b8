package volumes

import (
	"cmp"
	"context"
	"maps"
	"time"

	"incusd/api"
	"incusd/internal/host/storage"
	"incusd/internal/raftstore"
	"incusd/internal/server/operations"
	"incusd/internal/state"
	"incusd/internal/workload/entities"
	"incusd/internal/workload/snapshots"
)

// A Source is the origin of a copy, on any member.
type Source struct {
	Volume *state.Entity
	// Snapshot is nil to copy the volume itself.
	Snapshot *state.Snapshot
	// VolumeOnly omits the volume's snapshots. ExcludeOlder makes a refresh skip those older than the copy's newest.
	VolumeOnly, ExcludeOlder bool
}

func (from Source) hasSnapshots() bool { return from.Snapshot == nil && !from.VolumeOnly }

// PrepareCopy validates a new volume on this member as a copy. It gets the source's configuration and description unless post
// has a configuration. If the task fails or is interrupted, nothing is left.
func (s *Service) PrepareCopy(ctx context.Context, view *raftstore.View, from Source, at entities.VolumeAt, post api.StorageVolumesPost, by *api.EventRequestor) (operations.Task, error) {
	if err := checkSource(view.View, from, post.ContentType); err != nil {
		return nil, err
	}
	post.ContentType = from.Volume.Type
	post.StorageVolumePut = settingsOfCopy(from, view.PoolDriver(at.Pool), post.StorageVolumePut)
	create, err := s.cfg.Entities.PrepareFill(ctx, view, at, post, time.Time{}, by)
	if err != nil {
		return nil, err
	}
	var originals []*state.Snapshot
	if from.hasSnapshots() {
		originals = view.Snapshots(from.Volume.ID)
	}
	return func(ctx context.Context, progress operations.Progress) error {
		return create(ctx, func(ctx context.Context, pool storage.Pool, v storage.Volume) error {
			return s.cfg.Snapshots.CopyInitial(ctx, state.Subject{ID: v.ID, Pool: pool.Name}, originals, snapshots.CopyOf, by, func(ids map[string]string) ([]string, error) {
				target := storage.Target{Pool: pool, Volume: v, Snapshots: ids}
				round, err := s.copyFrom(ctx, from, target, progress.Under(operations.TransferProgress))
				return round.Missing, err
			})
		})
	}, nil
}

func checkSource(view *state.View, from Source, contentType string) error {
	if home, ok := view.Member(from.Volume.Home()); !ok || home.Offline {
		return errOffline(view, from.Volume)
	}
	if contentType != "" && contentType != from.Volume.Type {
		return api.Errorf(api.BadRequest, "A %s volume cannot be copied to a %s volume", from.Volume.Type, contentType)
	}
	return from.Volume.CheckFilled()
}

// settingsOfCopy returns the requested settings, or else the source's. Clients repeat the source's keys, so those that
// belong to another driver are dropped, and so are the volatile ones, which describe the source.
func settingsOfCopy(from Source, driver string, put api.StorageVolumePut) api.StorageVolumePut {
	config, description := from.Volume.Config, from.Volume.Description
	if from.Snapshot != nil {
		config, description = from.Snapshot.Config, from.Snapshot.Description
	}
	if put.Config == nil {
		put.Config, put.Description = config, cmp.Or(put.Description, description)
	}
	portable := storage.PortableConfig(driver, from.Volume.Type, put.Config)
	put.Config = maps.Clone(put.Config)
	maps.DeleteFunc(put.Config, func(key, value string) bool {
		return value == config[key] && (portable[key] == "" || state.IsVolatile(key))
	})
	return put
}

// An Origin is the source of a refresh, which may be in another cluster.
type Origin struct {
	// ID identifies the source across refreshes.
	ID string
	// Snapshots are the source's, oldest first. The options are those of snapshots.PlanRefresh.
	Snapshots                      []*state.Snapshot
	WithoutSnapshots, ExcludeOlder bool
	// Receive creates the target from the source.
	Receive func(context.Context, storage.Target) (storage.Round, error)
}

// PrepareRefresh validates a Refresh from a volume of any member.
func (s *Service) PrepareRefresh(view *state.View, from Source, target *state.Entity, by *api.EventRequestor) (operations.Task, error) {
	if from.Volume.ID == target.ID {
		return nil, api.Errorf(api.BadRequest, "A storage volume cannot be a copy of itself")
	}
	if err := cmp.Or(checkSource(view, from, target.Type), s.CheckIdle(view, target, "refresh")); err != nil {
		return nil, err
	}
	return func(ctx context.Context, progress operations.Progress) error {
		return s.Refresh(ctx, target.ID, Origin{
			ID: from.Volume.ID, Snapshots: view.Snapshots(from.Volume.ID), WithoutSnapshots: !from.hasSnapshots(), ExcludeOlder: from.ExcludeOlder,
			Receive: func(ctx context.Context, target storage.Target) (storage.Round, error) {
				return s.copyFrom(ctx, from, target, progress.Under(operations.TransferProgress))
			},
		}, by)
	}, nil
}

// Refresh gives a volume of this member the content and the snapshots of its origin, and transfers only the differences. The
// volume keeps its settings and its own snapshots, and is replaced as by Restore.
func (s *Service) Refresh(ctx context.Context, id string, from Origin, by *api.EventRequestor) error {
	if err := s.cfg.Store.Local().Tenant(by).PermitVolume(id); err != nil {
		return err
	}
	h, err := s.openExclusive(ctx, id, "refresh")
	if err != nil {
		return err
	}
	defer h.Close()
	h.unpin()
	var plan snapshots.RefreshPlan
	if !from.WithoutSnapshots {
		if plan, err = snapshots.PlanRefresh(h.View, from.ID, from.Snapshots, id, from.ExcludeOlder); err != nil {
			return err
		}
	}
	parent := h.parent()
	if err := h.View.PermitSnapshots(parent.Project, parent.Pool, parent.Size, len(plan.Missing)); err != nil {
		return err
	}
	return s.cfg.Snapshots.Refresh(ctx, parent, plan, snapshots.CopyOf, by, func(ids map[string]string) ([]string, error) {
		target := storage.Target{Pool: h.Pool, Volume: h.Volume, Snapshots: ids, Seed: &h.Volume}
		target.Volume.Replace = true
		round, err := from.Receive(ctx, target)
		return round.Missing, err
	})
}
