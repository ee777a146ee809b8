package storage

import (
	"context"
	"path/filepath"
	"slices"
	"strings"

	"incusd/api"
	"incusd/internal/host/storage/compare"
)

// MountVolume mounts a volume, unless it is mounted, and returns its directory. The volume stays mounted until it is
// renamed or deleted, or the pool is released. It fails with api.NotFound if the volume is missing. Like every operation
// on volumes, it also fails as MountPool does.
//
// Only root can reach the directory, because a container can create setuid programs in it. Snapshots are accessed with
// ReadVolume instead.
func (m *Manager) MountVolume(ctx context.Context, p Pool, v Volume) (path string, err error) {
	if v.Kind == KindSnapshot {
		return "", api.Errorf(api.BadRequest, "A snapshot cannot be mounted for writing")
	}
	err = m.withVolume(ctx, p, v, func(d driver) error {
		path, err = mountExisting(ctx, d, p, v)
		return err
	})
	return path, err
}

func mountExisting(ctx context.Context, d VolumeDriver, p Pool, v Volume) (string, error) {
	if err := requireVolume(ctx, d, p, v); err != nil {
		return "", err
	}
	return d.MountVolume(ctx, p, v)
}

// Stamp returns a number that changes with any file of a volume, without reading their content. It is 0 for a block volume.
func (m *Manager) Stamp(ctx context.Context, p Pool, v Volume) (stamp uint64, err error) {
	if v.isBlock() {
		return 0, v.validate()
	}
	return m.checksum(ctx, p, v, compare.Stamp)
}

// Digest reads a whole file system volume, and returns a checksum that its copies on any host have too; see compare.Digest.
func (m *Manager) Digest(ctx context.Context, p Pool, v Volume) (digest uint64, err error) {
	return m.checksum(ctx, p, v, compare.Digest)
}

func (m *Manager) checksum(ctx context.Context, p Pool, v Volume, of func(context.Context, compare.Tree) (uint64, error)) (sum uint64, err error) {
	if err := v.validate(); err != nil {
		return 0, err
	}
	err = m.usePool(ctx, p, func(d driver) error {
		path, err := m.openContent(ctx, d, p, v)
		if err == nil {
			sum, err = of(ctx, compare.Tree{Path: path})
		}
		return err
	})
	return sum, err
}

// requireVolume fails with api.NotFound if a volume is missing. The caller holds the volume's lock.
func requireVolume(ctx context.Context, d VolumeDriver, p Pool, v Volume) error {
	location, found, err := d.FindVolume(ctx, p, v)
	if err == nil && !found && v.Kind == KindCustom {
		found, err = rollBackRestore(ctx, d, p, v)
	}
	switch {
	case err != nil || found:
		return err
	case v.Kind == KindSnapshot:
		return api.Errorf(api.NotFound, "The snapshot's data are missing from the storage pool %q (its ID is %s)", p.Name, v.ID).
			WithHint("restore the pool's disk, or delete the snapshot")
	case v.Kind != KindCustom:
		return api.Errorf(api.NotFound, "The files of the instance aren't in the storage pool %q (its ID is %s)", p.Name, v.ID).
			WithHint("if the instance was rebuilt after the database was backed up, run incus admin recover; otherwise restore the pool's disk. " +
				"If the disk is lost, promote the instance's replica, use a copy from incus replica diverged list, " +
				"or import its export under another name")
	}
	subject := "storage volume"
	if filepath.IsAbs(location) {
		subject = "storage volume's directory"
	}
	return api.Errorf(api.NotFound, "The %s '%s' is missing", subject, location).
		WithHint("restore it; incus admin recover finds one that was renamed after a backup. " +
			"If it is lost, delete the volume, and import its export")
}

// VolumeUsage returns the bytes that a volume uses, or -1 if the driver cannot tell, and its size limit, or 0 if it has
// none. A snapshot uses the bytes that it shares with nothing else. VolumeUsage waits for no other operation.
func (m *Manager) VolumeUsage(ctx context.Context, p Pool, v Volume) (used, total int64, err error) {
	if err := v.validate(); err != nil {
		return 0, 0, err
	}
	err = m.inspect(ctx, p, func(d driver) error {
		used, total, err = d.VolumeUsage(ctx, p, v)
		return err
	})
	return used, total, err
}

// Images lists the fingerprints of a pool's image volumes, including incomplete ones.
func (m *Manager) Images(ctx context.Context, p Pool) (fingerprints []string, err error) {
	err = m.usePool(ctx, p, func(d driver) error {
		fingerprints, err = listIDs(ctx, d, p, KindImage)
		return err
	})
	return fingerprints, err
}

// listIDs returns the sorted IDs of the complete and incomplete volumes of a kind other than KindCustom.
func listIDs(ctx context.Context, d VolumeDriver, p Pool, kind Kind) ([]string, error) {
	names, err := d.ListVolumes(ctx, p, Volume{Kind: kind}.dir())
	var ids []string
	for _, name := range names {
		if strings.HasPrefix(name, temporaryPrefix) == (kind == kindTemporary) {
			ids = append(ids, strings.TrimSuffix(name, stagingSuffix))
		}
	}
	slices.Sort(ids)
	return slices.Compact(ids), err
}
