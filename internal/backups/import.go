package backups

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"incusd/api"
	"incusd/internal/backups/format"
	"incusd/internal/entities"
	"incusd/internal/instances/adapt"
	"incusd/internal/raftstore"
	"incusd/internal/schema"
	"incusd/internal/state"
	"incusd/internal/storage"
	"incusd/internal/support"
	"incusd/internal/volumes"
)

// An Import is an archive whose index has been read. Its Close must be called.
type Import struct {
	service *Service
	reader  *format.Reader
	meter   *meter
}

// OpenImport reads the index of an archive. ctx must last as long as the import.
func (s *Service) OpenImport(ctx context.Context, from io.Reader) (*Import, error) {
	if err := s.checkStorage(); err != nil {
		return nil, err
	}
	m := &meter{}
	reader, err := format.Open(ctx, from, func(n int) error {
		m.add(n)
		return nil
	})
	if err != nil {
		return nil, err
	}
	return &Import{s, reader, m}, nil
}

// Close waits for a pending read of the archive, and ends the import.
func (im *Import) Close() { im.reader.Close() }

// Name returns the name of the instance or volume in the archive.
func (im *Import) Name() string {
	x := im.reader.Index
	if x.Type == api.InstanceContainer {
		return cmp.Or(x.Name, x.Config.Container.Name)
	}
	return cmp.Or(x.Name, x.Config.Volume.Name)
}

// PrepareInstance validates the archive as a new instance on this member. It adds its warnings to ctx.
func (im *Import) PrepareInstance(ctx context.Context, view *raftstore.View, project, name string, overrides adapt.Overrides, by *api.EventRequestor) (Task, error) {
	x, cfg := im.reader.Index, &im.service.cfg
	if x.Type != api.InstanceContainer {
		return nil, api.Errorf(api.BadRequest, "The archive contains a custom volume, not an instance").WithHint("import it with incus storage volume import POOL FILE")
	}
	a := adapt.Archive{Instance: *x.Config.Container, Snapshots: x.Config.Snapshots, Pool: x.Pool, Overrides: overrides}
	a.Instance.Name = name
	plan, err := cfg.Instances.DraftImport(ctx, view, project, a)
	if err != nil {
		return nil, err
	}
	if err := im.checkStreams(view, project, plan.Pool.Name, by); err != nil {
		return nil, err
	}
	settings := api.ProfilePut{Config: plan.Row.Config, Devices: state.APIDevices(plan.Row.Devices)}
	support.Warn(ctx, schema.InstanceWarnings(api.ProfilePut{}, settings, view.NetworkTypes(project), view.PoolDriver))
	support.Warn(ctx, plan.Warnings)
	support.Warn(ctx, fixTimes(plan.Snapshots, cfg.Now()))
	markImported(view.View, plan.Snapshots, x.Origin)
	addresses, lost := view.PlanAddresses(plan.Row, x.Origin.Addresses)
	plan.Addresses = addresses
	support.Warn(ctx, lost)
	return func(ctx context.Context, progress func(string)) error {
		im.meter.start(progress)
		return cfg.Instances.Import(ctx, plan, by, func() error { return im.fill(ctx, plan.Pool, plan.Volume, plan.Snapshots) })
	}, nil
}

// PrepareVolume validates the archive as a new custom volume on this member. It adds its warnings to ctx.
func (im *Import) PrepareVolume(ctx context.Context, view *raftstore.View, at entities.VolumeAt, by *api.EventRequestor) (Task, error) {
	x, cfg := im.reader.Index, &im.service.cfg
	if x.Type != api.VolumeCustom {
		return nil, api.Errorf(api.BadRequest, "The archive contains an instance, not a custom volume").WithHint("import it with incus import FILE")
	}
	from, driver, project := x.Config.Volume, view.PoolDriver(at.Pool), view.Owner(at.Project, state.FeatureVolumes)
	post := api.StorageVolumesPost{Name: at.Name, Type: api.VolumeCustom, ContentType: cmp.Or(from.ContentType, api.VolumeFilesystem)}
	post.Description, post.Config = from.Description, storage.PortableConfig(driver, post.ContentType, state.WithoutVolatile(from.Config))
	run, err := cfg.Entities.PrepareFill(ctx, view, at, post, from.CreatedAt, by)
	if errors.Is(err, api.ProjectLimit) && post.Config["size"] == "" {
		return nil, api.AsError(err).WithHint("the archive has no size; set it on the volume before the export, or ask an administrator to set the pool's volume.size")
	}
	if err != nil {
		return nil, err
	}
	if err := im.checkStreams(view, project, at.Pool, by); err != nil {
		return nil, err
	}
	snaps, err := volumes.DraftSnapshots(driver, post.ContentType, x.Config.VolumeSnapshots)
	if err != nil {
		return nil, err
	}
	support.Warn(ctx, fixTimes(snaps, cfg.Now()))
	markImported(view.View, snaps, x.Origin)
	return func(ctx context.Context, progress func(string)) error {
		im.meter.start(progress)
		return run(ctx, func(ctx context.Context, pool storage.Pool, v storage.Volume) error {
			if err := cfg.Snapshots.AddInitial(ctx, v.ID, snaps, by); err != nil {
				return err
			}
			v.EnforceSize = view.LimitsDisk(project, at.Pool)
			return im.fill(ctx, pool, v, snaps)
		})
	}, nil
}

// checkStreams refuses an optimized archive that a pool cannot receive, or cannot receive safely from this source.
func (im *Import) checkStreams(view *raftstore.View, project, pool string, by *api.EventRequestor) error {
	x, driver := im.reader.Index, view.PoolDriver(pool)
	native := im.service.cfg.Storage.NativeFormat(storage.Pool{Driver: driver})
	switch {
	case !x.Optimized:
		return nil
	case x.Backend != driver || !native.Supported:
		return api.Errorf(api.BadRequest, "Optimized backup storage driver %.40q differs from the target storage pool driver %q", x.Backend, driver).
			WithHint("choose a pool with that driver, or export again without --optimized-storage")
	case !native.Confined && (view.IsLimited(by) || !view.AllowsLowLevel(project)):
		return api.Errorf(api.ProjectRestricted, "Optimized %s archives cannot be imported by a restricted client or into a restricted project", driver).
			WithHint("the kernel trusts their streams; export again without --optimized-storage")
	}
	return nil
}

// fixTimes keeps the snapshots of an archive in their order, and keeps those that have expired since from being deleted right
// after the import.
func fixTimes(snaps []state.Snapshot, now time.Time) (warnings []string) {
	var previous time.Time
	for n := range snaps {
		s := &snaps[n]
		if s.CreatedAt.IsZero() || s.CreatedAt.After(now) {
			s.CreatedAt = now
		}
		if !s.CreatedAt.After(previous) {
			s.CreatedAt = previous.Add(time.Nanosecond)
		}
		previous = s.CreatedAt
		if s.ExpiresAt.Unix() > 0 && !s.ExpiresAt.After(now) {
			warnings = append(warnings, fmt.Sprintf("snapshot %+q expired on %s, and is imported without an expiry date", s.Name, s.ExpiresAt.Format(time.DateOnly)))
		}
		if !s.ExpiresAt.After(now) {
			s.ExpiresAt = time.Time{}
		}
	}
	return warnings
}
