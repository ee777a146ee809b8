package storage

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"incusd/api"
	"incusd/internal/keyedmutex"
)

// A Pool is a storage pool on this machine, as the cluster wants it.
type Pool struct {
	// ID is a UUID that no other pool has or had.
	ID string
	// Owner is the ID of the member that has made this part of the pool. Other members have parts with the same pool
	// ID, and may see the same disk.
	Owner        string
	Name, Driver string
	// Config has the cluster-wide and this member's own keys, as ValidatePool let them through.
	Config map[string]string
}

// key returns a name for this machine's part of the pool that is never used again.
func (p Pool) key() string { return p.Owner + "-" + p.ID }

// A Volume is a custom volume of a pool.
type Volume struct {
	ID, Project, Name string
	// ContentType is api.VolumeFilesystem or api.VolumeBlock.
	ContentType string
	Config      map[string]string
}

// directory returns the name of the volume on disk. It is unique, since no project name has an underscore.
func (v Volume) directory() string { return v.Project + "_" + v.Name }

// Config is what a Manager works with.
type Config struct {
	// Dir is the state directory. Pools are mounted at Dir/storage-pools/NAME, and loop files are Dir/disks/NAME.img.
	Dir string
	// Log gets a message about everything that a removal has left alone. It may be nil.
	Log *slog.Logger
}

// A driver makes one kind of pool. Its methods do what the Manager's methods of similar names promise. For each pool
// the Manager calls one method at a time, except for resources, present and the methods for trees. If a pool is
// not present, it only calls mount, remove and sync.
type driver interface {
	// available returns the driver's version, or says why it cannot be used here.
	available(ctx context.Context) (version string, err error)
	check(ctx context.Context, p Pool) error
	create(ctx context.Context, p Pool) (chosen map[string]string, err error)
	mount(ctx context.Context, p Pool) error
	// present fails with api.Unavailable if the pool is not where it should be, and says what is there.
	present(ctx context.Context, p Pool) error
	// found reports whether the pool is on its disk, even if it is not in use. It changes nothing.
	found(ctx context.Context, p Pool) bool
	// release ends the use of the pool, and leaves everything on its disk.
	release(ctx context.Context, p Pool) error
	update(ctx context.Context, before, next Pool) (chosen map[string]string, err error)
	// remove and removeVolume return a description of what they have left alone because it is not the pool's.
	remove(ctx context.Context, p Pool) (kept string, err error)
	resources(ctx context.Context, p Pool) (*api.ResourcesStoragePool, error)
	checkVolume(ctx context.Context, p Pool, v Volume) error
	createVolume(ctx context.Context, p Pool, v Volume) error
	updateVolume(ctx context.Context, p Pool, before, next Volume) error
	removeVolume(ctx context.Context, p Pool, v Volume) (kept string, err error)
	// openVolume returns the folder of a volume with a file system. Only root may be able to look into it.
	openVolume(ctx context.Context, p Pool, v Volume) (path string, err error)

	trees
}

// A Manager makes storage pools and volumes on this machine. Several goroutines may call its methods at once. It makes
// one change of a pool at a time, and changes several pools at the same time.
type Manager struct {
	cfg     Config
	drivers map[string]driver
	pools   keyedmutex.Mutex // by name
	sources keyedmutex.Mutex // by what pools are made on; see ground
	trees   keyedmutex.Mutex // by pool, and by pool and tree; see doTree
	seen    sync.Map         // the drivers that worked here once, by name
	sent    sync.Map         // the names of the trees that SendRoot has made

	mountErrors sync.Map // why the last MountPool failed, by pool key

	probing    sync.Mutex // guards the fields below
	found      []api.StorageDriverInfo
	foundAt    time.Time
	refreshing bool
}

// foundTime is how long Supported returns the drivers that it has found before. Looking for them means to call tools.
const foundTime = 30 * time.Second

// New returns a Manager.
func New(cfg Config) *Manager { return newManager(cfg, oneLoopAtATime(execute)) }

func newManager(cfg Config, run runner) *Manager {
	if cfg.Log == nil {
		cfg.Log = slog.New(slog.DiscardHandler)
	}
	at := place{dir: cfg.Dir}
	return &Manager{cfg: cfg, drivers: map[string]driver{
		"dir":   &dirDriver{at, run},
		"btrfs": &btrfsDriver{at, run},
		"lvm":   &lvmDriver{at, run},
		"zfs":   &zfsDriver{at, run},
	}}
}

// Supported lists the drivers for which this machine has the tools, the kernel support and the rights. Only the first
// call waits for the search. Later calls return the last result and start a new search in the background from time to
// time. So a tool that is installed later is noticed after a while.
func (m *Manager) Supported() []api.StorageDriverInfo {
	m.probing.Lock()
	defer m.probing.Unlock()
	switch {
	case m.found == nil:
		m.found, m.foundAt = m.probe(), time.Now()
	case time.Since(m.foundAt) > foundTime && !m.refreshing:
		m.refreshing = true
		go m.refresh()
	}
	return slices.Clone(m.found)
}

// refresh looks for the drivers once more. It takes at most probeTime.
func (m *Manager) refresh() {
	found := m.probe()
	m.probing.Lock()
	defer m.probing.Unlock()
	m.found, m.foundAt, m.refreshing = found, time.Now(), false
}

// probe probes all drivers concurrently. A driver that times out has its tools installed, so it is listed.
func (m *Manager) probe() []api.StorageDriverInfo {
	ctx, cancel := context.WithTimeout(context.Background(), probeTime)
	defer cancel()
	list := make([]api.StorageDriverInfo, len(driverNames))
	var wg sync.WaitGroup
	for i, name := range driverNames {
		wg.Go(func() {
			if version, err := m.drivers[name].available(ctx); err == nil || interrupted(err) {
				list[i] = api.StorageDriverInfo{Name: name, Version: cmp.Or(version, "unknown")}
			}
		})
	}
	wg.Wait()
	return slices.DeleteFunc(list, func(d api.StorageDriverInfo) bool { return d.Name == "" })
}

// CheckDriver fails if this machine cannot use a driver: with api.DriverUnavailable, which names what is missing, or
// with api.ConfigInvalid if there is no such driver. A timeout is api.Unavailable.
func (m *Manager) CheckDriver(ctx context.Context, name string) error {
	d, ok := m.drivers[name]
	switch {
	case ok:
	case slices.Contains(remoteDrivers, name):
		return api.Errorf(api.DriverUnavailable, "The storage driver %q isn't offered by this daemon", name).WithHint("choose another one; incus info lists those that work here")
	default:
		return api.Errorf(api.ConfigInvalid, "Invalid storage driver %q; use one of %s", name, strings.Join(driverNames, ", "))
	}
	if _, err := d.available(ctx); interrupted(err) {
		return api.Errorf(api.Unavailable, "The storage driver %q did not respond: %v", name, err)
	} else if err != nil {
		return api.Errorf(api.DriverUnavailable, "The storage driver %q isn't available on this machine: %v", name, err)
	}
	m.seen.Store(name, true)
	return nil
}

// driver returns a driver that this machine can use. It looks once, since that starts programs.
func (m *Manager) driver(ctx context.Context, name string) (driver, error) {
	if _, seen := m.seen.Load(name); !seen {
		if err := m.CheckDriver(ctx, name); err != nil {
			return nil, err
		}
	}
	return m.drivers[name], nil
}

// do carries out one change of a pool.
func (m *Manager) do(ctx context.Context, p Pool, change func(driver) error) error {
	d, err := m.driver(ctx, p.Driver)
	if err != nil {
		return err
	}
	if !filepath.IsLocal(p.Name) || strings.ContainsRune(p.Name, filepath.Separator) {
		return api.Errorf(api.NameInvalid, "Invalid storage pool name: %q cannot be a folder", p.Name)
	}
	defer m.pools.Lock(p.Name)()
	return explain(change(d))
}

// CheckPool finds out what would keep CreatePool from making the pool. It changes nothing.
func (m *Manager) CheckPool(ctx context.Context, p Pool) error {
	return m.do(ctx, p, func(d driver) error { return d.check(ctx, p) })
}

// CreatePool makes the pool and mounts it. It returns the new values of the keys that each member has for itself:
// always "source", and "size" and "volatile.initial_source" if the pool has them. When it fails, it has undone what it
// did.
func (m *Manager) CreatePool(ctx context.Context, p Pool) (chosen map[string]string, err error) {
	err = m.do(ctx, p, func(d driver) error {
		defer m.sources.Lock(p.ground())()
		if err := d.check(ctx, p); err != nil {
			return err
		}
		if chosen, err = d.create(ctx, p); err == nil {
			err = m.syncPool(ctx, d, p)
		}
		if err != nil {
			return undo(err, m.remove(context.WithoutCancel(ctx), d, p))
		}
		return nil
	})
	at := place{m.cfg.Dir}
	if source := p.Config["source"]; err == nil && !at.isLoop(p) && source != at.mountpoint(p) && p.Config["volatile.initial_source"] == "" {
		chosen["volatile.initial_source"] = source // what the user has asked for
	}
	return chosen, err
}

// undo returns why something failed and, if its remains could not be removed, why not.
func undo(why, remains error) error {
	if remains == nil {
		return why
	}
	return fmt.Errorf("%w (and what was begun could not be removed: %w)", why, remains)
}

// MountPool makes an existing pool usable again, such as after a start of the machine. It is harmless if the pool is
// usable. It fails with api.Unavailable if the pool is not where it should be, for example because a disk is not
// mounted.
func (m *Manager) MountPool(ctx context.Context, p Pool) error {
	return m.do(ctx, p, func(d driver) error {
		if err := d.mount(ctx, p); err != nil {
			m.mountErrors.Store(p.key(), err)
			return err
		}
		m.mountErrors.Delete(p.key())
		return d.present(ctx, p)
	})
}

// present fails with api.Unavailable if the pool is not present. If mounting it has failed, the error names that cause.
func (m *Manager) present(ctx context.Context, d driver, p Pool) error {
	err := d.present(ctx, p)
	stored, _ := m.mountErrors.Load(p.key())
	switch cause, _ := stored.(error); {
	case cause == nil || !errors.Is(err, api.Unavailable):
		return err
	case errors.Is(cause, api.Unavailable):
		return cause
	default:
		return api.Errorf(api.Unavailable, "The storage pool %q cannot be mounted: %v", p.Name, cause).WithHint("fix that; the pool comes back by itself")
	}
}

// FindPool looks for a pool that another server has made, on the disk that its configuration names. It returns the
// configuration with which this server can use the pool. It changes nothing. In this server's own state directory it
// only looks for a folder: that is still there if a member has lost nothing but its database.
func (m *Manager) FindPool(ctx context.Context, p Pool) (config map[string]string, ok bool) {
	at := place{m.cfg.Dir}
	config = merged(p.Config, nil)
	if config["source"] == "" && p.Driver == "dir" {
		config["source"] = at.mountpoint(p)
	}
	p.Config = config
	err := m.do(ctx, p, func(d driver) error {
		source := config["source"]
		elsewhere := p.isNamed() || !at.has(source) || p.Driver == "dir" && at.isOwn(source, p)
		if source == "" || !elsewhere || !d.found(ctx, p) {
			return api.NotFound
		}
		return nil
	})
	return config, err == nil
}

// AnewPool returns the configuration for making a pool on this server if the one of another server was not found. It
// has the values that the user has asked for. What the other server has chosen itself, such as a folder in its state
// directory, is chosen anew. source.wipe is left out, since the disk may have other data by now.
func (m *Manager) AnewPool(p Pool) map[string]string {
	config := merged(p.Config, nil)
	delete(config, "source.wipe")
	asked := config["volatile.initial_source"]
	switch {
	case asked != "":
		config["source"] = asked
	case config["source"] != (place{m.cfg.Dir}).mountpoint(p):
		delete(config, "source")
	}
	return config
}

// ReleasePool ends the use of the pool on this machine. It leaves everything on the disk, so that the pool can be found
// again.
func (m *Manager) ReleasePool(ctx context.Context, p Pool) error {
	return m.do(ctx, p, func(d driver) error {
		defer m.trees.Lock(p.Name)()
		if err := d.present(ctx, p); errors.Is(err, api.Unavailable) {
			return nil
		} else if err != nil {
			return err
		}
		return d.release(ctx, p)
	})
}

// UpdatePool changes the pool from before to next. It returns keys as CreatePool does, and fails as MountPool does.
func (m *Manager) UpdatePool(ctx context.Context, before, next Pool) (chosen map[string]string, err error) {
	err = m.do(ctx, next, func(d driver) error {
		if err := m.present(ctx, d, before); err != nil {
			return err
		}
		chosen, err = d.update(ctx, before, next)
		return syncAfter(ctx, d, next, err)
	})
	return chosen, err
}

// DeletePool removes the pool and everything that CreatePool has made for it, even if only half of it is there. It
// never removes anything without the pool's mark, such as a folder that existed before, or what is below the mount
// point of a missing disk. It leaves that alone, logs it, and succeeds. It is harmless if nothing is left.
// It fails with api.InUse if the pool has the files of an instance.
func (m *Manager) DeletePool(ctx context.Context, p Pool) error {
	return m.do(ctx, p, func(d driver) error {
		if on := p.ground(); on != folders { // a folder needs no lock: no other pool is made where this pool's mark is
			defer m.sources.Lock(on)()
		}
		defer m.trees.Lock(p.Name)()
		if err := checkUnused(ctx, d, p); err != nil {
			return err
		}
		if err := m.remove(ctx, d, p); err != nil {
			return err
		}
		m.mountErrors.Delete(p.key())
		return m.syncPool(ctx, d, p)
	})
}

func (m *Manager) remove(ctx context.Context, d driver, p Pool) error {
	kept, err := d.remove(ctx, p)
	if kept != "" {
		m.cfg.Log.Warn("left alone what is not the storage pool's", "pool", p.Name, "id", p.ID, "kept", kept)
	}
	return err
}

// PoolResources measures the pool. It does not wait for changes of this or other pools. It fails as MountPool does.
func (m *Manager) PoolResources(ctx context.Context, p Pool) (*api.ResourcesStoragePool, error) {
	d, ok := m.drivers[p.Driver]
	if !ok {
		return nil, m.CheckDriver(ctx, p.Driver)
	}
	if err := m.present(ctx, d, p); err != nil {
		return nil, explain(err)
	}
	res, err := d.resources(ctx, p)
	return res, explain(err)
}

// CheckVolume finds out what would keep CreateVolume from making the volume. It changes nothing.
func (m *Manager) CheckVolume(ctx context.Context, p Pool, v Volume) error {
	return m.doVolume(ctx, p, v, func(d driver) error { return d.checkVolume(ctx, p, v) })
}

// CreateVolume makes a volume on a mounted pool. It refuses to do so if there is something in its place. When it fails,
// it has undone what it did. Like all methods for volumes, it also fails as MountPool does.
func (m *Manager) CreateVolume(ctx context.Context, p Pool, v Volume) error {
	return m.doVolume(ctx, p, v, func(d driver) error {
		if err := d.checkVolume(ctx, p, v); err != nil {
			return err // nothing is removed here: what is there is not this volume
		}
		if err := syncAfter(ctx, d, p, d.createVolume(ctx, p, v)); err != nil {
			return undo(err, m.removeVolume(context.WithoutCancel(ctx), d, p, v))
		}
		return nil
	})
}

// UpdateVolume changes the volume from before to next, which may have another name, project or size.
func (m *Manager) UpdateVolume(ctx context.Context, p Pool, before, next Volume) error {
	return m.doVolume(ctx, p, next, func(d driver) error { return syncAfter(ctx, d, p, d.updateVolume(ctx, p, before, next)) })
}

// DeleteVolume removes the volume. It is harmless if nothing is left of it.
func (m *Manager) DeleteVolume(ctx context.Context, p Pool, v Volume) error {
	return m.doVolume(ctx, p, v, func(d driver) error { return syncAfter(ctx, d, p, m.removeVolume(ctx, d, p, v)) })
}

func (m *Manager) removeVolume(ctx context.Context, d driver, p Pool, v Volume) error {
	kept, err := d.removeVolume(ctx, p, v)
	if kept != "" {
		m.cfg.Log.Warn("left alone what is not the storage volume's", "pool", p.Name, "volume", v.Name, "kept", kept)
	}
	return err
}

func (m *Manager) doVolume(ctx context.Context, p Pool, v Volume, change func(driver) error) error {
	if dir := v.directory(); !filepath.IsLocal(dir) || strings.ContainsRune(dir, filepath.Separator) {
		return api.Errorf(api.NameInvalid, "Invalid storage volume name: %q cannot be a folder", v.Name)
	}
	return m.do(ctx, p, func(d driver) error {
		if err := m.present(ctx, d, p); err != nil {
			return err
		}
		return change(d)
	})
}

// A place is the state directory, in which this machine keeps pools.
type place struct{ dir string }

// mountpoint returns the folder of a pool, unless the pool is used where its source is.
func (at place) mountpoint(p Pool) string { return filepath.Join(at.dir, "storage-pools", p.Name) }

// loopFile returns the path of the pool's loop file.
func (at place) loopFile(p Pool) string { return filepath.Join(at.dir, "disks", p.Name+".img") }

// has reports whether the path is in the state directory, by its text or through symbolic links.
func (at place) has(path string) bool {
	return isWithin(at.dir, path) || isWithin(resolve(at.dir), resolve(path))
}

// isOwn reports whether the path is the pool's own folder in the state directory.
func (at place) isOwn(path string, p Pool) bool { return resolve(path) == resolve(at.mountpoint(p)) }

// isNamed reports whether the source is the name of an existing volume group or dataset, and not a path.
func (p Pool) isNamed() bool { return p.asked() != "" && !strings.HasPrefix(p.asked(), "/") }

// asked returns the source that the user has asked for. Some drivers change the key "source" when they make the pool.
func (p Pool) asked() string {
	return cmp.Or(p.Config["volatile.initial_source"], p.Config["source"])
}

// folders is the ground of all pools in folders of the user.
const folders = "/"

// ground names what the pool is made on: a device, a volume group or a dataset. The Manager makes one pool at a time on
// each, since a second one could find it free before the first has taken it. All folders count as one ground, since no
// pool may lie in the folder of another.
func (p Pool) ground() string {
	switch asked := p.asked(); {
	case asked == "":
		return "pool " + p.Name // its own file or folder
	case !strings.HasPrefix(asked, "/"):
		return asked
	case strings.HasPrefix(resolve(asked), "/dev/"):
		return resolve(asked)
	}
	return folders
}

// isLoop reports whether the pool is in a loop file in the state directory.
func (at place) isLoop(p Pool) bool {
	return p.Config["source"] == "" || resolve(p.Config["source"]) == resolve(at.loopFile(p))
}
