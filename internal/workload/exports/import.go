package exports

import (
	"cmp"
	"context"
	"errors"
	"io"
	"slices"

	"incusd/api"
	"incusd/internal/config/schema"
	"incusd/internal/config/support"
	"incusd/internal/host/storage"
	"incusd/internal/raftstore"
	"incusd/internal/server/operations"
	"incusd/internal/state"
	"incusd/internal/workload/entities"
	"incusd/internal/workload/exports/format"
	"incusd/internal/workload/instances/adapt"
	"incusd/internal/workload/volumes"
)

// An Import is an archive whose settings have been read. Its Close must be called.
type Import struct {
	service *Service
	reader  *format.Reader
	meter   *meter
	spool   *spoolDisk
	release func()
}

// OpenImport reads the settings of an archive, which may require reading all of it. It first waits for the other imports of
// project, which is that of the request. owner is the project whose disk limits apply. ctx must last as long as the import.
func (s *Service) OpenImport(ctx context.Context, view *raftstore.View, project, owner string, from io.Reader) (*Import, error) {
	if err := s.checkStorage(); err != nil {
		return nil, err
	}
	release, err := s.imports.Take(ctx, project, 1, nil)
	if err != nil {
		return nil, err
	}
	m := &meter{}
	spool := &spoolDisk{ctx: ctx, service: s, project: owner, restricted: view.IsRestricted(owner), room: view.DiskRoom(owner)}
	reader, err := format.Open(ctx, s.importMemory.Payer(project), from, spool, func(n int) error {
		m.add(n)
		return nil
	})
	if err != nil {
		spool.release()
		release()
		return nil, err
	}
	im := &Import{s, reader, m, spool, release}
	if err := checkKeyCount(&reader.Index.Config); err != nil {
		im.Close()
		return nil, err
	}
	return im, nil
}

// checkKeyCount refuses far too many keys before their validation, which copies them and describes each invalid one. An import drops
// some keys, so the exact limit applies later.
func checkKeyCount(c *format.Config) error {
	n := 0
	if c.Container != nil {
		n = len(c.Container.Config)
	}
	if c.Volume != nil {
		n = max(n, len(c.Volume.Config))
	}
	for _, snap := range c.Snapshots {
		n = max(n, len(snap.Config))
	}
	for _, snap := range c.VolumeSnapshots {
		n = max(n, len(snap.Config))
	}
	if n > 2*state.MaxConfigKeys {
		return api.Errorf(api.TooLarge, "The archive has a configuration with %d keys, the limit is %d", n, state.MaxConfigKeys).
			WithHint("remove keys, and export it again")
	}
	return nil
}

// Close waits for a pending read of the archive, and ends the import.
func (im *Import) Close() {
	im.reader.Close()
	im.spool.release()
	im.release()
}

// Name returns the name of the instance or volume in the archive.
func (im *Import) Name() string {
	x := im.reader.Index
	if x.Type == api.InstanceContainer {
		return cmp.Or(x.Name, x.Config.Container.Name)
	}
	return cmp.Or(x.Name, x.Config.Volume.Name)
}

// PrepareInstance validates the archive as a new instance on this member. It adds its warnings to ctx.
func (im *Import) PrepareInstance(ctx context.Context, view *raftstore.View, project, name string, overrides adapt.Overrides, by *api.EventRequestor) (operations.Task, error) {
	x, cfg := im.reader.Index, &im.service.cfg
	if x.Type != api.InstanceContainer {
		return nil, api.Errorf(api.BadRequest, "The archive contains a custom volume, not an instance").WithHint("import it with incus storage volume import POOL FILE")
	}
	a := adapt.Archive{Instance: *x.Config.Container, Snapshots: x.Config.Snapshots, Pool: x.Pool, Overrides: overrides}
	a.Instance.Name = name
	config, dropped := withoutInvalid(a.Instance.Config, checkInstanceKey)
	a.Instance.Config = config
	if i, ok := view.InstanceNamed(project, name); ok && view.LacksData(i.ID) {
		return im.prepareInstanceRefill(ctx, view, i, a, by)
	}
	plan, err := cfg.Instances.DraftImport(ctx, view, project, a, by)
	if err != nil {
		return nil, err
	}
	if err := im.checkStreams(view, project, plan.Pool.Name, by); err != nil {
		return nil, err
	}
	settings := api.ProfilePut{Config: plan.Row.Config, Devices: state.APIDevices(plan.Row.Devices)}
	support.Warn(ctx, schema.InstanceWarnings(api.ProfilePut{}, settings, view.NetworkTypes(project), view.PoolDriver))
	support.Warn(ctx, slices.Concat(im.reader.Warnings, dropped, plan.Warnings))
	support.Warn(ctx, im.adjustSnapshots(view, plan.Snapshots))
	addresses, lost := view.PlanAddresses(plan.Row, x.Origin.Addresses)
	plan.Addresses = addresses
	support.Warn(ctx, lost)
	return func(ctx context.Context, progress operations.Progress) error {
		im.meter.start(progress.Under(progressImport))
		return cfg.Instances.Import(ctx, plan, by, func() error { return im.fill(ctx, plan.Pool, plan.Volume, plan.Snapshots) })
	}, nil
}

// PrepareVolume validates the archive as a new custom volume on this member. It adds its warnings to ctx.
func (im *Import) PrepareVolume(ctx context.Context, view *raftstore.View, at entities.VolumeAt, by *api.EventRequestor) (operations.Task, error) {
	x, cfg := im.reader.Index, &im.service.cfg
	if x.Type != api.VolumeCustom {
		return nil, api.Errorf(api.BadRequest, "The archive contains an instance, not a custom volume").WithHint("import it with incus import FILE")
	}
	from, driver, project := x.Config.Volume, view.PoolDriver(at.Pool), view.Owner(at.Project, state.ProjectFeatureVolumes)
	post := api.StorageVolumesPost{Name: at.Name, Type: api.VolumeCustom, ContentType: cmp.Or(from.ContentType, api.VolumeFilesystem)}
	config, dropped := VolumeOptions(driver, post.ContentType, from.Config)
	post.Description, post.Config = from.Description, config
	if record := im.volumeRecord(view, project, at); record != nil {
		return im.prepareVolumeRefill(ctx, view, record, post.ContentType, by)
	}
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
	snaps, err := im.draftVolumeSnapshots(driver, post.ContentType)
	if err != nil {
		return nil, err
	}
	support.Warn(ctx, slices.Concat(im.reader.Warnings, dropped, im.adjustSnapshots(view, snaps)))
	return func(ctx context.Context, progress operations.Progress) error {
		im.meter.start(progress.Under(progressImport))
		return run(ctx, func(ctx context.Context, pool storage.Pool, v storage.Volume) error {
			if err := cfg.Snapshots.AddInitial(ctx, v.ID, snaps, by); err != nil {
				return err
			}
			v.EnforceSize = view.LimitsDisk(project, at.Pool)
			return im.fill(ctx, pool, v, snaps)
		})
	}, nil
}

// draftVolumeSnapshots returns the rows for the snapshots in the archive of a custom volume.
func (im *Import) draftVolumeSnapshots(driver, contentType string) ([]state.Snapshot, error) {
	originals := slices.Clone(im.reader.Index.Config.VolumeSnapshots)
	for n := range originals {
		originals[n].Config, _ = VolumeOptions(driver, contentType, originals[n].Config)
	}
	return volumes.DraftSnapshots(driver, contentType, originals)
}

// adjustSnapshots corrects the times and names of drafted snapshots, records their origin, and returns warnings.
func (im *Import) adjustSnapshots(view *raftstore.View, snaps []state.Snapshot) []string {
	warnings := fixTimes(snaps, im.service.cfg.Now())
	markImported(snaps, im.reader.Index.Origin)
	return append(warnings, fixNames(snaps)...)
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
	case !native.Confined && (view.IsLimited(by) || !view.AllowsLowLevel(project, by)):
		return api.Errorf(api.ProjectRestricted, "Optimized %s archives cannot be imported by a restricted client or into a restricted project", driver).
			WithHint("the kernel trusts their streams; export again without --optimized-storage")
	}
	return nil
}
