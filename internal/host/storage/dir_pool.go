package storage

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"path/filepath"

	"incusd/api"
	"incusd/internal/base/collect"
)

// dirDriver keeps a pool in a directory, which has the pool's marker. Volumes are subdirectories without quotas.
type dirDriver struct{ directoryVolumes }

func newDirDriver(h host) *dirDriver { return &dirDriver{directoryVolumes{h, h.dirRoot}} }

func (d *dirDriver) Available(context.Context) (string, error) { return "1", nil }

func (d *dirDriver) Features(p Pool) Features {
	return Features{CachesImages: true, Root: d.root(p), SharesFilesystem: true, PlainDirectories: true}
}

// dirRoot returns the pool's directory.
func (h host) dirRoot(p Pool) string {
	if source := p.Config["source"]; source != "" {
		return source
	}
	return h.mountpoint(p)
}

// isManaged reports whether the pool's directory is in the state directory, and so is created and removed with the pool.
func (d *dirDriver) isManaged(p Pool) bool { return d.isMountpoint(d.root(p), p) }

func (d *dirDriver) CheckPool(_ context.Context, p Pool) error {
	root := d.root(p)
	if !d.isManaged(p) {
		if err := checkSourceDir(d.host, root); err != nil {
			return err
		}
	}
	if err := checkUnclaimed(root); err != nil {
		return err
	}
	return checkEmpty(root)
}

// checkSourceDir refuses a source that is not an existing directory outside the state directory.
func checkSourceDir(h host, path string) error {
	if !filepath.IsAbs(path) {
		return api.Errorf(api.ConfigInvalid, "Source path '%s' isn't absolute", path)
	}
	if h.inStateDir(path) {
		return api.Errorf(api.ConfigInvalid, "Source path '%s' is within the Incus directory", path)
	}
	info, err := os.Stat(path)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return api.Errorf(api.ConfigInvalid, "Source path '%s' doesn't exist", path).WithHint("create the directory on this member first")
	case err != nil:
		return err
	case !info.IsDir():
		return api.Errorf(api.ConfigInvalid, "Source path '%s' isn't a directory", path)
	}
	return nil
}

func (d *dirDriver) CreatePool(_ context.Context, p Pool) (map[string]string, error) {
	root := d.root(p)
	if d.isManaged(p) {
		if err := os.MkdirAll(root, 0o711); err != nil {
			return nil, err
		}
	}
	return map[string]string{"source": root}, claim(root, p)
}

// MountPool does nothing: the administrator mounts the directory's file system.
func (d *dirDriver) MountPool(context.Context, Pool) error { return nil }

func (d *dirDriver) CheckPresent(_ context.Context, p Pool) error { return checkOwned(d.root(p), p) }

func (d *dirDriver) FindPool(_ context.Context, p Pool) (bool, error) {
	return isPresent(checkOwned(d.root(p), p))
}

func (d *dirDriver) ReleasePool(context.Context, Pool) error { return nil }

func (d *dirDriver) UpdatePool(_ context.Context, _, next Pool) (map[string]string, error) {
	return map[string]string{"source": d.root(next)}, nil
}

// DeletePool empties a directory that the user has given, but keeps it.
func (d *dirDriver) DeletePool(_ context.Context, p Pool) (kept string, err error) {
	root := d.root(p)
	kept, err = unclaim(root, p, func() error { return removeVolumeDirs(root) })
	if err != nil || kept != "" || !d.isManaged(p) {
		return kept, err
	}
	return removeEmptyDir(root)
}

func (d *dirDriver) Sync(_ context.Context, p Pool) error {
	paths := collect.Map(volumeDirs, func(name string) string { return filepath.Join(d.root(p), name) })
	return syncExisting(append(paths, d.root(p))...)
}
