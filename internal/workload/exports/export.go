package exports

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"io"
	"strings"

	"incusd/api"
	"incusd/internal/base/collect"
	"incusd/internal/base/compression"
	"incusd/internal/config"
	"incusd/internal/host/storage"
	"incusd/internal/raftstore"
	"incusd/internal/state"
	"incusd/internal/workload/entities"
	"incusd/internal/workload/exports/format"
	"incusd/internal/workload/instances"
	"incusd/internal/workload/volumes"
)

const compressionKey = "backups.compression_algorithm"

// A Request asks for an archive of an instance or custom volume.
type Request struct {
	api.BackupsPost
	WithoutSnapshots bool
}

// An Export is a validated Request.
type Export struct {
	service   *Service
	view      *state.View // at the time of the request
	project   string
	parent    state.Subject
	request   Request
	algorithm compression.Algorithm
}

// PrepareExport validates a request for an instance or volume of this member. project is that of the request, which may
// inherit the volume.
func (s *Service) PrepareExport(view *raftstore.View, project string, parent state.Subject, req Request) (*Export, error) {
	if err := cmp.Or(view.PermitBackup(project), view.PermitBackup(parent.Project), s.checkStorage()); err != nil {
		return nil, err
	}
	if req.Target != nil {
		return nil, api.Errorf(api.NotImplemented, "Uploading backups to S3 is not supported").WithHint("export to stdout, and pipe that into an S3 client")
	}
	if !parent.Ready {
		return nil, api.Errorf(api.Conflict, "The %s is still being created, or is being deleted", parent).WithHint("see incus operation list")
	}
	name := req.CompressionAlgorithm
	if p, ok := view.Project(project); ok {
		name = cmp.Or(name, p.Config[compressionKey])
	}
	algorithm, err := compression.Parse(cmp.Or(name, config.Get(view.ConfigOf(compressionKey), compressionKey)))
	if err == nil && view.IsRestricted(project) {
		algorithm, err = algorithm.Within(ExportMemory)
	}
	return &Export{s, view.View, project, parent, req, algorithm}, err
}

// Stream writes the archive to the writer that connect returns, whose writes must fail if its context ends before disconnect is
// called. Nothing is written before the instance or volume is locked.
func (e *Export) Stream(ctx context.Context, connect func(context.Context) (to io.Writer, disconnect func())) error {
	return e.withSource(ctx, nil, func(ctx context.Context, from *source) error {
		to, disconnect := connect(ctx)
		defer disconnect()
		return e.write(ctx, from, to, e.readForClient)
	})
}

// withSource calls read while the instance or volume is locked. A forced stop or deletion of an instance cancels its context.
// Before it takes the lock, it waits for the project's other exports, and tells progress so unless that is nil.
func (e *Export) withSource(ctx context.Context, progress func(string), read func(context.Context, *source) error) (err error) {
	release, err := e.service.exportMemory.Take(ctx, e.project, e.algorithm.Memory(), progress)
	if err != nil {
		return err
	}
	defer release()
	if e.parent.Volume == nil {
		var end func(error) error
		if ctx, end, err = e.service.cfg.Instances.Preemptible(ctx, e.parent.ID); err != nil {
			return err
		}
		defer func() { err = end(err) }()
	}
	from, err := e.open(ctx)
	if err != nil {
		return err
	}
	defer from.close()
	return read(ctx, from)
}

// A source is an instance or volume that is locked for reading.
type source struct {
	index     *format.Index
	pool      storage.Pool
	volume    storage.Volume
	snapshots []*state.Snapshot
	content
	close func()
}

// content fixes the files of a source; *instances.Export and *volumes.Handle implement it.
type content interface {
	// ExcludeWriters reports whether nothing writes to the volume, and then keeps it so until admit is called.
	ExcludeWriters(ctx context.Context) (admit func(), isIdle bool)
	Capture(ctx context.Context) (c storage.Captured, release func(), err error)
	// Quiesce freezes the writers of the volume if its snapshot needs that. release thaws them and unlocks an instance.
	Quiesce(ctx context.Context) (release func(), err error)
}

func (e *Export) open(ctx context.Context) (*source, error) {
	cfg := &e.service.cfg
	if e.parent.Volume != nil {
		v, err := cfg.Volumes.Open(ctx, e.parent.ID, "export")
		if err != nil {
			return nil, err
		}
		from := e.describe(v.View, &source{pool: v.Pool, volume: v.Volume, content: v, close: v.Close})
		from.describeVolume(v.Row)
		return from, nil
	}
	i, err := cfg.Instances.OpenExport(ctx, e.parent.ID)
	if err != nil {
		return nil, err
	}
	from := e.describe(i.View, &source{pool: i.Pool, volume: i.Volume, content: i, close: i.Close})
	from.describeInstance(i.View, i.Row)
	return from, nil
}

// describe adds the snapshots, and the part of the index that instances and volumes share.
func (e *Export) describe(view *state.View, from *source) *source {
	native := e.service.cfg.Storage.NativeFormat(from.pool)
	optimized := e.request.OptimizedStorage && native.Supported
	from.index = &format.Index{Backend: from.pool.Driver, Pool: from.pool.Name, Optimized: optimized, OptimizedHeader: optimized && native.Header}
	if !e.request.WithoutSnapshots {
		from.snapshots = view.Snapshots(e.parent.ID)
	}
	for _, snap := range from.snapshots {
		from.index.Snapshots = append(from.index.Snapshots, snap.Name)
	}
	from.index.Origin = originOf(view, e.parent.ID, from.snapshots)
	return from
}

func (from *source) describeInstance(view *state.View, i *state.Instance) {
	x, c := from.index, &from.index.Config
	x.Name, x.Type = i.Name, api.InstanceContainer
	c.Container, c.Profiles = DescribeInstance(view, i)
	dropExit(c.Container.Config, c.Container.ExpandedConfig)
	if len(c.Container.ExpandedConfig) > state.MaxConfigKeys {
		c.Container.ExpandedConfig = nil // more than an import parses, and no import reads it
	}
	// Incus requires the pool but replaces it. Its configuration is hidden from restricted clients.
	c.Pool = &api.StoragePool{Name: x.Pool, Driver: x.Backend, Status: api.EntityCreated}
	c.Volume = &api.StorageVolume{
		Name: i.Name, Pool: x.Pool, Type: api.InstanceContainer, ContentType: api.VolumeFilesystem, Project: i.Project, CreatedAt: i.CreatedAt,
	}
	for _, snap := range from.snapshots {
		shown := instances.ShowSnapshot(view, i, snap)
		shown.ExpandedConfig = nil // no import reads it, and Incus limits the index to 1 MiB
		dropExit(shown.Config)
		volume := api.StorageVolumeSnapshot{Name: snap.Name, ContentType: api.VolumeFilesystem, CreatedAt: snap.CreatedAt}
		volume.ExpiresAt = new(snap.ExpiresAt)
		c.Snapshots = append(c.Snapshots, shown)
		c.VolumeSnapshots = append(c.VolumeSnapshots, volume)
	}
}

// DescribeInstance returns an instance and its profiles as every kind of backup has them.
func DescribeInstance(view *state.View, i *state.Instance) (shown *api.Instance, profiles []api.Profile) {
	for _, name := range i.Profiles {
		if p, ok := view.Profile(view.Owner(i.Project, state.ProjectFeatureProfiles), name); ok {
			profiles = append(profiles, entities.ShowProfile(p))
		}
	}
	return new(instances.Show(view, i, &api.InstanceState{Status: api.Stopped.String(), StatusCode: api.Stopped})), profiles
}

// dropExit removes the keys of an application's last exit and update, which Incus would refuse.
func dropExit(configs ...api.ConfigMap) {
	for _, config := range configs {
		delete(config, state.ExitCodeKey)
		delete(config, state.ExitTimeKey)
		delete(config, state.CrashedKey)
		delete(config, state.UpdateFailureKey)
	}
}

// A volume's volatile keys are omitted: Incus keeps the ID map of the files in them, and ours are never shifted.
func (from *source) describeVolume(row *state.Entity) {
	x, c := from.index, &from.index.Config
	x.Name, x.Type = row.Name, api.VolumeCustom
	c.Volume = &api.StorageVolume{Name: row.Name, Pool: x.Pool, Type: api.VolumeCustom, ContentType: row.Type, Project: row.Project, CreatedAt: row.CreatedAt}
	c.Volume.Description, c.Volume.Config = row.Description, state.WithoutVolatile(row.Config)
	for _, snap := range from.snapshots {
		shown := volumes.ShowSnapshot(row, snap)
		shown.Name, shown.Config, shown.ExpiresAt = snap.Name, state.WithoutVolatile(shown.Config), new(snap.ExpiresAt)
		c.VolumeSnapshots = append(c.VolumeSnapshots, shown)
	}
}

// A contentReader calls read with the content of a source at one moment.
type contentReader func(ctx context.Context, from *source, read func(path string) error) error

// write writes the archive. A plain one begins only when its files are captured, so that a full pool is an ordinary error.
func (e *Export) write(ctx context.Context, from *source, to io.Writer, readContent contentReader) error {
	if from.index.Optimized {
		return e.writeArchive(ctx, from, to, func(w *format.Writer) error { return e.writeStreams(ctx, from, w) })
	}
	return readContent(ctx, from, func(current string) error {
		return e.writeArchive(ctx, from, to, func(w *format.Writer) error { return e.writeFiles(ctx, from, current, w) })
	})
}

// readIdle reads a source in place, unless something writes to it.
func (e *Export) readIdle(ctx context.Context, from *source, read func(path string) error) (isIdle bool, err error) {
	admit, isIdle := from.ExcludeWriters(ctx)
	if !isIdle {
		return false, nil
	}
	defer admit()
	return true, e.service.cfg.Storage.ReadVolume(ctx, from.pool, from.volume, admit, read)
}

// readForStore reads an idle source in place, which leaves the pool's free space to the archive.
func (e *Export) readForStore(ctx context.Context, from *source, read func(path string) error) error {
	if isIdle, err := e.readIdle(ctx, from, read); isIdle {
		return err
	}
	return e.readForClient(ctx, from, read)
}

// readForClient captures an idle source too, because the client decides how long the export takes, and the source's containers
// must be able to start meanwhile. It reads such a source in place if the capture fails, as on a full or read-only disk.
func (e *Export) readForClient(ctx context.Context, from *source, read func(path string) error) error {
	captured, release, err := from.Capture(ctx)
	if err == nil {
		defer release()
		return read(captured.Path)
	}
	if ctx.Err() != nil {
		return err
	}
	if isIdle, err := e.readIdle(ctx, from, read); isIdle {
		return err
	}
	if errors.Is(err, api.DiskFull) {
		return api.AsError(err).WithHint("free space in the pool, or stop the container: the export of idle files needs no copy")
	}
	return err
}

func (e *Export) writeArchive(ctx context.Context, from *source, to io.Writer, fill func(*format.Writer) error) error {
	compressed, err := e.algorithm.NewWriter(ctx, to)
	if err != nil {
		return err
	}
	buffered := bufio.NewWriterSize(compressed, 128<<10)
	if err = writeTar(from.index, buffered, fill); err == nil {
		err = buffered.Flush()
	}
	if err != nil {
		compressed.Abort()
		return err
	}
	return compressed.Close()
}

func writeTar(index *format.Index, to io.Writer, fill func(*format.Writer) error) error {
	w, err := format.NewWriter(to, index)
	if err != nil {
		return err
	}
	if err := fill(w); err != nil {
		return err
	}
	return w.Close()
}

// writeFiles adds the snapshots, and then the content at the path current.
func (e *Export) writeFiles(ctx context.Context, from *source, current string, w *format.Writer) error {
	cfg := &e.service.cfg
	for n, snap := range from.snapshots {
		add := func(path string) error { return w.Add(ctx, format.State(n), path) }
		switch err := cfg.Storage.ReadVolume(ctx, from.pool, from.volume.Snapshot(snap.ID), nil, add); {
		case errors.Is(err, api.TooLarge):
			return api.Errorf(api.TooLarge, "Snapshot %q: %v", snap.Name, err).
				WithHint("export without snapshots, or with --optimized-storage")
		case err != nil:
			return cfg.Snapshots.Explain(ctx, snap, err)
		}
	}
	return w.Add(ctx, from.index.Current(), current)
}

func (e *Export) writeStreams(ctx context.Context, from *source, w *format.Writer) (err error) {
	var config []byte
	if from.index.Type == api.InstanceContainer {
		if config, err = from.index.Config.Encode(); err != nil {
			return err
		}
	}
	named := collect.Map(from.snapshots, func(snap *state.Snapshot) storage.NamedSnapshot {
		return storage.NamedSnapshot{Name: snap.Name, ID: snap.ID}
	})
	release, err := from.Quiesce(ctx)
	if err != nil {
		return err
	}
	defer release()
	err = e.service.cfg.Storage.SendNative(ctx, from.pool, from.volume, named, config, release, w.Tar)
	if err != nil && strings.Contains(err.Error(), "File name too long") { // btrfs send does not say which
		return api.Errorf(api.TooLarge, "A path is longer than the 4,095 bytes that a send stream allows").
			WithHint("export without --optimized-storage")
	}
	return err
}
