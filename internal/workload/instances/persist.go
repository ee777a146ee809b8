package instances

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"

	"incusd/api"
	"incusd/internal/base/durable"
	"incusd/internal/base/lock"
	"incusd/internal/host/archive"
	"incusd/internal/host/runtime"
	"incusd/internal/state"
)

// PreparePersist prepares to copy files of a container's root disk into volumes, and to attach those in their place.
//
// The copy is made in the middle of a restart, so the desired power state never changes. The disks are added last, in one command.
// After a failure or a crash, the container therefore runs either with all of them, or as before.
func (s *Service) PreparePersist(i *state.Instance, post api.InstancePersistPost, by *api.EventRequestor) (Task, error) {
	if len(post.Devices) == 0 {
		return nil, api.Errorf(api.BadRequest, "The request has no devices").WithHint("add a disk for each directory or file")
	}
	run := func(ctx context.Context) error {
		return s.runners.do(ctx, i.ID, opPersist, func(r *runner) error { return persistence{r, post.Devices, by}.execute(ctx) })
	}
	return func(ctx context.Context, progress Progress) error {
		return s.attendShutdown(ctx, i, opStop, defaultStopTimeout, progress, run)
	}, nil
}

// A persistence is one request of PreparePersist, which holds the runner's lock.
type persistence struct {
	*runner
	disks map[string]api.ConfigMap
	by    *api.EventRequestor
}

func (p persistence) execute(ctx context.Context) error {
	status, err := p.awaitInit(ctx)
	if err != nil {
		return err
	}
	if !isActive(status) {
		return p.fillAndAttach(ctx)
	}
	if _, _, err := p.draft(ctx); err != nil { // before the downtime
		return err
	}
	if err := p.beginRestart(ctx, defaultStopTimeout, p.by); err != nil {
		return err
	}
	if err := p.cfg.Failpoint.At(PointStopped); err != nil {
		return err
	}
	failure := p.fillAndAttach(ctx)
	return errors.Join(p.finishRestart(ctx, p.by), failure)
}

// addDisks is the Edit of the request.
func (p persistence) addDisks(current api.Instance) (api.InstancePut, error) {
	put := current.InstancePut
	for name := range p.disks {
		if _, taken := current.ExpandedDevices[name]; taken {
			return put, api.Errorf(api.Conflict, "The device %.80q already exists", name).WithHint("choose another name")
		}
	}
	put.Devices = maps.Clone(p.disks)
	maps.Copy(put.Devices, current.Devices)
	return put, nil
}

// draft returns the validated row with the new disks.
func (p persistence) draft(ctx context.Context) (*state.View, *state.Instance, error) {
	view, i, err := p.loadLinearizably(ctx)
	if err != nil {
		return nil, nil, err
	}
	view, i, err = p.fixRoot(ctx, view, i)
	if err != nil {
		return nil, nil, err
	}
	if i.Operation().Kind == state.OperationImageUpdate { // a rollback may be about to replace the root volume
		return nil, nil, state.ErrInstanceBusy(opImageUpdate)
	}
	put, err := p.addDisks(Show(view, i, nil))
	if err != nil {
		return nil, nil, err
	}
	next, err := draftUpdate(view, i, put, p.by)
	if err != nil {
		return nil, nil, err
	}
	for _, name := range slices.Sorted(maps.Keys(p.disks)) {
		if err := p.checkDisk(ctx, view, next, name); err != nil {
			return nil, nil, err
		}
	}
	return view, next, nil
}

// checkDisk refuses a new disk that would hide the files at its path without getting a copy.
func (p persistence) checkDisk(ctx context.Context, view *state.View, next *state.Instance, name string) error {
	source := p.diskSource(view, next, p.disks[name])
	if source.volume == nil || !acceptsCopy(p.disks[name], source.volume) {
		return api.Errorf(api.BadRequest, "The device %q cannot take files", name).
			WithHint("use a writable, attached disk whose source is a custom volume without security.unmapped")
	}
	point := mountPoint(p.disks[name])
	if next.IsApplication() && runtime.IsNameFile(point) {
		return api.Errorf(api.BadRequest, "%s is generated at each start", point).WithHint("use the keys oci.hosts and oci.dns.*")
	}
	for other, disk := range p.disks {
		second := p.diskSource(view, next, disk)
		if other != name && second.volume == source.volume && (source.isWholeVolume() || second.subpath == source.subpath) {
			return api.Errorf(api.BadRequest, "Several disks overlap in the volume %q", source.volume.Name).
				WithHint("give each directory its own volume, and each file its own path")
		}
	}
	if !source.isWholeVolume() {
		return checkUnused(ctx, source)
	}
	rootDir, err := p.mountRoot(ctx, view, next)
	if err != nil {
		return err
	}
	if archive.IsRegular(filepath.Join(rootDir, "rootfs"), point) {
		return api.Errorf(api.BadRequest, "%q is a file, so a whole volume cannot take its place", point).WithHint("use source=VOLUME/PATH")
	}
	isEmpty, err := source.needsSeed(ctx)
	if err != nil {
		return err
	}
	if !isEmpty || !isOnlyUser(view, next, source.volume) {
		return api.Errorf(api.Conflict, "The volume %q has files, or another instance uses it", source.volume.Name).WithHint("use a new volume")
	}
	return nil
}

// checkUnused refuses a path that exists in its volume.
func checkUnused(ctx context.Context, source diskSource) error {
	return source.withDir(ctx, func(dir string) error {
		root, err := os.OpenRoot(dir)
		if err != nil {
			return err
		}
		defer root.Close()
		if _, err := root.Lstat(source.subpath); err != nil {
			return durable.IgnoreMissing(err)
		}
		return api.Errorf(api.Conflict, "The volume %q already has %q", source.volume.Name, source.subpath).WithHint("choose another path")
	})
}

// fillAndAttach copies the files of the stopped container, and then adds the disks.
func (p persistence) fillAndAttach(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, seedTimeout)
	defer cancel()
	defer context.AfterFunc(p.op.forced, cancel)()
	view, next, err := p.draft(ctx)
	if err != nil {
		return err
	}
	for _, name := range slices.Sorted(maps.Keys(p.disks)) {
		if err := p.fill(ctx, view, next, name); err != nil {
			return api.AsError(err).WithHint("no disk was added, and the files are still on the root disk; if space is short, " +
				"free some or choose a larger --volume-size")
		}
	}
	return p.update(ctx, p.addDisks, p.by)
}

// fill gives one disk the directory or the file that it is going to hide.
func (p persistence) fill(ctx context.Context, view *state.View, next *state.Instance, name string) error {
	source, point := p.diskSource(view, next, p.disks[name]), mountPoint(p.disks[name])
	if source.isWholeVolume() {
		return p.seedVolume(ctx, view, next, source.volume, point)
	}
	rootDir, err := p.mountRoot(ctx, view, next)
	if err != nil {
		return err
	}
	return source.withDir(ctx, func(volume string) error {
		resume, err := p.cfg.VolumeLocks.Lock(ctx, source.volume.ID, lock.Request{Mode: lock.Fill, Purpose: "attach"})
		if err != nil {
			return err
		}
		defer resume()
		if err := archive.SeedFile(ctx, filepath.Join(rootDir, "rootfs"), point, volume, source.subpath); err != nil {
			return fmt.Errorf("copy %s into the volume %q: %w", point, source.volume.Name, err)
		}
		return nil
	})
}
