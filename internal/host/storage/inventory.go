package storage

import (
	"context"
	"os"
	"slices"
	"strings"

	"incusd/api"
)

// Key identifies a volume within its pool: containers/ID, custom/PROJECT_NAME or snapshots/ID.
func (v Volume) Key() string { return v.path() }

// ParseKey returns the container volume, custom volume or snapshot with a Key.
func ParseKey(key string) (v Volume, ok bool) {
	switch dir, name, _ := strings.Cut(key, "/"); dir {
	case containersDir:
		v = ContainerVolume(name)
		ok = true
	case snapshotsDir:
		v = SnapshotVolume(name)
		ok = true
	case customDir:
		v.Project, v.Name, _ = strings.Cut(name, "_")
		ok = v.Project != "" && v.Name != ""
	}
	return v, ok && v.validate() == nil
}

// Volumes lists the custom volumes, and the complete container volumes and snapshots, in a pool, ordered by Key. Only their
// names are set.
func (m *Manager) Volumes(ctx context.Context, p Pool) (volumes []Volume, err error) {
	err = m.usePool(ctx, p, func(d driver) error {
		if volumes, err = listVolumes(ctx, d, p); err != nil {
			return err
		}
		ids, err := listSnapshots(ctx, d, p)
		for _, id := range ids {
			volumes = append(volumes, SnapshotVolume(id))
		}
		return err
	})
	return volumes, err
}

func listVolumes(ctx context.Context, d VolumeDriver, p Pool) ([]Volume, error) {
	var volumes []Volume
	for _, dir := range []string{containersDir, customDir} {
		names, err := d.ListVolumes(ctx, p, dir)
		if err != nil {
			return nil, err
		}
		for _, name := range names {
			if v, ok := parseDiskName(dir, name); ok && v.suffix != stagingSuffix {
				volumes = append(volumes, v.withSuffix("")) // an interrupted restore is rolled back on first use
			}
		}
	}
	slices.SortFunc(volumes, func(a, b Volume) int { return strings.Compare(a.Key(), b.Key()) })
	return slices.CompactFunc(volumes, func(a, b Volume) bool { return a.Key() == b.Key() }), nil
}

// GuessContentType infers the content type of a custom volume from the disk. On LVM, a block volume that contains a file
// system counts as a file system volume.
func (m *Manager) GuessContentType(ctx context.Context, p Pool, v Volume) (contentType string, err error) {
	err = m.withVolume(ctx, p, v, func(d driver) error {
		if err := requireVolume(ctx, d, p, v); err != nil {
			return err
		}
		block, err := d.IsBlockVolume(ctx, p, v)
		contentType = api.VolumeFilesystem
		if block {
			contentType = api.VolumeBlock
		}
		return err
	})
	return contentType, err
}

func (d directoryVolumes) IsBlockVolume(_ context.Context, p Pool, v Volume) (bool, error) {
	entries, err := os.ReadDir(v.pathIn(d.root(p)))
	return len(entries) == 1 && entries[0].Name() == blockFileName && entries[0].Type().IsRegular(), err
}

func (d *lvmDriver) IsBlockVolume(ctx context.Context, p Pool, v Volume) (bool, error) {
	fsType, err := d.filesystemOf(ctx, d.device(p, v))
	if err != nil { // blkid also fails if it finds no signature, or several
		fsType, err = signature(ctx, d.run, d.device(p, v))
	}
	return mkfs[fsType] == nil, err
}

func (d *zfsDriver) IsBlockVolume(ctx context.Context, p Pool, v Volume) (bool, error) {
	kind, err := d.property(ctx, d.volume(p, v), "type")
	return kind == "volume", err
}
