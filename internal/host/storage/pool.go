package storage

import (
	"cmp"
	"context"
	"errors"
	"path/filepath"
	"strings"

	"incusd/api"
	"incusd/internal/base/collect"
)

// A Pool is the desired state of a storage pool on this host.
type Pool struct {
	// ID is a UUID that is never reused.
	ID string
	// Owner is the ID of the member that created this part of the pool. The parts on other members have the same pool
	// ID and may see the same disk. The Owner of a pool from OpenPool stands for the whole marker, so ID may be any.
	Owner        string
	Name, Driver string
	// Config has the cluster-wide and the member-specific keys, as returned by ValidatePool.
	Config map[string]string
}

// adoptedPrefix begins an Owner that is the key of a marker. No member ID has it.
const adoptedPrefix = "marker:"

func adoptedOwner(key string) string { return adoptedPrefix + key }

// key uniquely identifies this member's part of the pool, and is the content of its markers.
func (p Pool) key() string {
	if key, adopted := strings.CutPrefix(p.Owner, adoptedPrefix); adopted {
		return key
	}
	return p.Owner + "-" + p.ID
}

// SameMarker reports whether two pools are the same data.
func (p Pool) SameMarker(other Pool) bool { return p.key() == other.key() }

// requestedSource returns the source that the user gave. Some drivers replace the key "source" at creation.
func (p Pool) requestedSource() string {
	return cmp.Or(p.Config["volatile.initial_source"], p.Config["source"])
}

// isNamed reports whether the source is the name of an existing volume group or dataset rather than a path.
func (p Pool) isNamed() bool {
	return p.requestedSource() != "" && !strings.HasPrefix(p.requestedSource(), "/")
}

// NamedDisk returns the block device, volume group or dataset that the user gave as the source; "" for a directory or a loop file.
func (p Pool) NamedDisk() string {
	source := p.requestedSource()
	if _, hasDisks := PoolKeys(p.Driver).Find(loopSize.Name); source == "" || !hasDisks {
		return ""
	}
	if p.isNamed() || strings.HasPrefix(resolve(source), "/dev/") {
		return source
	}
	return ""
}

// anyDirectory is the sourceLockKey of all pools in existing directories. They share it because pools must not nest.
const anyDirectory = "/"

// sourceLockKey identifies the device, volume group or dataset of a pool. Creations on one source are serialized, or
// two could both find it free.
func (p Pool) sourceLockKey() string {
	switch requested := p.requestedSource(); {
	case requested == "":
		return "pool " + p.Name // its own loop file or directory
	case !strings.HasPrefix(requested, "/"):
		return requested
	case strings.HasPrefix(resolve(requested), "/dev/"):
		return resolve(requested)
	}
	return anyDirectory
}

// CheckPool reports why CreatePool would fail. It changes nothing.
func (m *Manager) CheckPool(ctx context.Context, p Pool) error {
	return m.withPool(ctx, p, func(d driver) error { return d.CheckPool(ctx, p) })
}

// CreatePool creates and mounts a pool. It returns the member-specific keys that it has chosen: always "source", and
// "size" and "volatile.initial_source" where they apply. A failed creation is rolled back.
func (m *Manager) CreatePool(ctx context.Context, p Pool) (chosen map[string]string, err error) {
	err = m.withPool(ctx, p, func(d driver) error {
		defer m.sources.Lock(p.sourceLockKey())()
		if err := d.CheckPool(ctx, p); err != nil {
			return err
		}
		if chosen, err = d.CreatePool(ctx, p); err == nil {
			err = m.syncPool(ctx, d, p)
		}
		if err != nil {
			return withCleanupError(err, m.deletePool(context.WithoutCancel(ctx), d, p))
		}
		return nil
	})
	if source := p.Config["source"]; err == nil && !m.host.isLoop(p) && source != m.host.mountpoint(p) &&
		p.Config["volatile.initial_source"] == "" {
		chosen["volatile.initial_source"] = source
	}
	return chosen, err
}

// syncPool makes the creation or deletion of a pool durable, including its entries in the state directory.
func (m *Manager) syncPool(ctx context.Context, d driver, p Pool) error {
	return errors.Join(d.Sync(ctx, p), syncExisting(filepath.Dir(m.host.mountpoint(p)), filepath.Dir(m.host.loopFile(p)), m.host.dir))
}

// CheckAvailable fails as an operation on one of the pool's volumes would, for example because its disk is not mounted.
// It also fails if the last probe has found a failed disk.
func (m *Manager) CheckAvailable(ctx context.Context, p Pool) error {
	return m.usePool(ctx, p, func(driver) error { return m.checkWritable(p) })
}

// MountPool activates an existing pool, as after a reboot, and cleans up after interrupted operations on its volumes.
// It is idempotent. It fails with api.Unavailable if the pool is missing, for example because its disk is not mounted.
func (m *Manager) MountPool(ctx context.Context, p Pool) error {
	return m.withPool(ctx, p, func(d driver) error {
		if err := m.checkResponsive(p); err != nil {
			return err
		}
		m.proberOf(p).released.Store(false)
		if err := d.MountPool(ctx, p); err != nil {
			m.mountErrors.Store(p.key(), err)
			return err
		}
		m.mountErrors.Delete(p.key())
		if err := d.CheckPresent(ctx, p); err != nil {
			return err
		}
		if m.checkWritable(p) == nil { // a failed pool is mounted every few seconds, until it has recovered
			m.sweepTemporary(ctx, d, p)
			m.sweepInterrupted(ctx, d, p)
		}
		return nil
	})
}

// FindPool looks for a former member's pool on the source that its configuration names, and returns the configuration
// with which this member can adopt it. It changes nothing. In the state directory it finds dir pools and loop
// files, which survive when a member loses nothing but its database.
func (m *Manager) FindPool(ctx context.Context, p Pool) (config map[string]string, found bool, err error) {
	config = collect.Merge(p.Config, nil)
	if config["source"] == "" && m.features(p).PlainDirectories {
		config["source"] = m.host.mountpoint(p)
	}
	p.Config = config
	err = m.withPool(ctx, p, func(d driver) (err error) {
		if m.host.isLoop(p) {
			found, err = m.host.ownsLoop(p)
			if found {
				config["source"] = m.host.loopFile(p)
			}
			return err
		}
		source := config["source"]
		if p.isNamed() || !m.host.inStateDir(source) || d.Features(p).PlainDirectories && m.host.isMountpoint(source, p) {
			found, err = d.FindPool(ctx, p)
		}
		return err
	})
	return config, found, err
}

// ReplacementConfig returns the configuration of a new pool that replaces one that FindPool did not find. It keeps the
// user's values and drops those that the former member chose, such as a path in its state directory. It also drops
// source.wipe, because the disk may hold other data by now.
func (m *Manager) ReplacementConfig(p Pool) map[string]string {
	config := collect.Merge(p.Config, nil)
	delete(config, "source.wipe")
	switch requested := config["volatile.initial_source"]; {
	case requested != "":
		config["source"] = requested
	case config["source"] != m.host.mountpoint(p):
		delete(config, "source")
	}
	return config
}

// ReleasePool stops using a pool on this host. Its data stay on the disk, where FindPool finds them.
func (m *Manager) ReleasePool(ctx context.Context, p Pool) error {
	return m.withPool(ctx, p, func(d driver) error {
		resume, err := m.pauseProbes(ctx, p)
		if err != nil {
			return err
		}
		defer resume()
		m.proberOf(p).released.Store(true)
		m.background.preempt(ctx, p.Name)
		defer m.inUse.Lock(p.Name)()
		if err := d.CheckPresent(ctx, p); errors.Is(err, api.Unavailable) {
			return nil
		} else if err != nil {
			return err
		}
		return d.ReleasePool(ctx, p)
	})
}

// UpdatePool changes a pool from before to next. It returns keys as CreatePool does, and fails as MountPool does.
func (m *Manager) UpdatePool(ctx context.Context, before, next Pool) (chosen map[string]string, err error) {
	err = m.withPool(ctx, next, func(d driver) error {
		if err := m.checkPresent(ctx, d, before); err != nil {
			return err
		}
		chosen, err = d.UpdatePool(ctx, before, next)
		return syncAfter(ctx, d, next, err)
	})
	return chosen, err
}

// DeletePool removes everything that CreatePool has created, even partially. It is idempotent. Anything without the
// pool's marker, such as the files below the mount point of a missing disk, is logged and left in place. It fails with
// api.InUse if the pool has container volumes, custom volumes or snapshots, and changes nothing if it cannot tell.
func (m *Manager) DeletePool(ctx context.Context, p Pool) error {
	return m.withPool(ctx, p, func(d driver) error {
		if key := p.sourceLockKey(); key != anyDirectory { // the marker keeps other pools out of a directory
			defer m.sources.Lock(key)()
		}
		resume, err := m.pauseProbes(ctx, p)
		if err != nil {
			return err
		}
		defer resume()
		m.background.preempt(ctx, p.Name)
		defer m.inUse.Lock(p.Name)()
		if err := m.checkUnused(ctx, d, p); err != nil {
			return err
		}
		if err := m.deletePool(ctx, d, p); err != nil {
			return err
		}
		m.mountErrors.Delete(p.key())
		m.probers.Delete(p.key())
		return m.syncPool(ctx, d, p)
	})
}

func (m *Manager) deletePool(ctx context.Context, d driver, p Pool) error {
	kept, err := d.DeletePool(ctx, p)
	if kept != "" {
		m.cfg.Log.Warn("data not owned by the storage pool left alone", "pool", p.Name, "id", p.ID, "kept", kept)
	}
	return err
}

// checkUnused refuses a pool that has container volumes, custom volumes or snapshots. Each needs its own deletion request.
func (m *Manager) checkUnused(ctx context.Context, d driver, p Pool) error {
	present, err := isPresent(d.CheckPresent(ctx, p))
	if err == nil && !present {
		present, err = m.mountForDeletion(ctx, d, p)
	}
	if err != nil || !present { // its disk is missing and stays untouched, or it was never completed
		return err
	}
	found, err := listVolumes(ctx, d, p)
	if err != nil {
		return err
	}
	if len(found) > 0 {
		return api.Errorf(api.InUse, "The storage pool %q still has %d volumes, such as %s", p.Name, len(found), found[0].Key()).
			WithHint("move them to another pool first; incus admin recover finds those that the database does not know")
	}
	m.sweepInterrupted(ctx, d, p)
	snapshots, err := listSnapshots(ctx, d, p)
	if err != nil || len(snapshots) == 0 {
		return err
	}
	return api.Errorf(api.InUse,
		"The storage pool %q still has %d snapshots, such as %s", p.Name, len(snapshots), SnapshotVolume(snapshots[0]).Key()).
		WithHint("retry when the deletion of their instances and volumes has finished; incus admin recover list shows unknown ones")
}

// mountForDeletion mounts a pool in a loop file or on a btrfs device, which DeletePool would erase without mounting it.
func (m *Manager) mountForDeletion(ctx context.Context, d driver, p Pool) (present bool, err error) {
	source, erased := p.Config["source"], false
	if m.host.isLoop(p) {
		source = m.host.loopFile(p)
		erased, err = m.host.ownsLoop(p)
	} else if d.Features(p).ErasesSource {
		erased, err = d.FindPool(ctx, p)
	}
	if err != nil || !erased {
		return false, err
	}
	_, mountErr := isPresent(d.MountPool(ctx, p))
	present, err = isPresent(d.CheckPresent(ctx, p)) // LVM lists the volumes of a group that it cannot activate
	if err != nil || present || mountErr == nil {
		return present, err
	}
	if found, err := signature(ctx, m.host.run, source); err != nil || found == "" {
		return false, err
	}
	return false, api.Errorf(api.Conflict, "The storage pool %q cannot be mounted to check that it is empty: %v", p.Name, mountErr).
		WithHint("fix the cause and retry. To give up whatever it contains, first run: wipefs --all %s", source)
}

// joinKept joins two descriptions of things that a deletion has left in place.
func joinKept(kept, more string) string {
	if kept != "" && more != "" {
		return kept + "; " + more
	}
	return kept + more
}

// PoolResources returns the size and usage of a pool. It waits for no other operation, and fails as MountPool does.
func (m *Manager) PoolResources(ctx context.Context, p Pool) (resources *api.ResourcesStoragePool, err error) {
	err = m.inspect(ctx, p, func(d driver) error {
		resources, err = d.PoolResources(ctx, p)
		return err
	})
	return resources, err
}

// backingName returns the name of the pool's volume group or dataset, which key overrides.
func (p Pool) backingName(key string) string {
	if p.isNamed() {
		return cmp.Or(p.Config[key], p.Config["source"])
	}
	return cmp.Or(p.Config[key], p.Name)
}
