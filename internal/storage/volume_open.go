package storage

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"path/filepath"

	"incusd/api"
)

// MountVolume returns the folder with the files of a volume. It mounts the volume if that is needed. The volume stays
// mounted until it is changed or removed, or the pool is released.
//
// A container may write programs into the folder that run with the rights of root. So only root can look into it.
func (m *Manager) MountVolume(ctx context.Context, p Pool, v Volume) (path string, err error) {
	err = m.doVolume(ctx, p, v, func(d driver) error {
		path, err = d.openVolume(ctx, p, v)
		return err
	})
	return path, err
}

// openFolderVolume closes the folder of all volumes to everybody but root.
func openFolderVolume(path string) (string, error) {
	if _, err := os.Stat(path); errors.Is(err, fs.ErrNotExist) {
		return "", api.Errorf(api.NotFound, "The storage volume's directory '%s' is missing", path).
			WithHint("restore it, or delete the volume and create it again")
	} else if err != nil {
		return "", err
	}
	return path, os.Chmod(filepath.Dir(path), 0o700)
}

func (d *dirDriver) openVolume(_ context.Context, p Pool, v Volume) (string, error) {
	return openFolderVolume(d.volume(p, v))
}

func (d *btrfsDriver) openVolume(_ context.Context, p Pool, v Volume) (string, error) {
	return openFolderVolume(d.volume(p, v))
}

// volumeMount is where the drivers lvm and zfs mount a volume.
func (at place) volumeMount(p Pool, v Volume) string {
	return filepath.Join(at.mountpoint(p), volumesFolder, v.directory())
}

func (d *lvmDriver) openVolume(ctx context.Context, p Pool, v Volume) (string, error) {
	path, device := d.volumeMount(p, v), d.device(p, v)
	kind, err := d.kindOf(ctx, device)
	if err != nil {
		return "", err
	}
	return path, d.mountLogical(ctx, p, path, kind, withDiscard(v.Config["block.mount_options"]), device)
}

func (d *zfsDriver) openVolume(ctx context.Context, p Pool, v Volume) (string, error) {
	path := d.volumeMount(p, v)
	return path, d.mountTree(ctx, d.run, p, path, "zfs", "", d.volume(p, v))
}
