package storage

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"

	"incusd/api"
	"incusd/internal/base/collect"
	"incusd/internal/base/durable"
)

// directoryVolumes is the common part of the dir and btrfs drivers, whose volumes are directories below the pool's root. A
// block volume is a directory with a disk image in it.
type directoryVolumes struct {
	host
	root func(Pool) string
}

// containerMode keeps other users of the host from running the setuid programs in a container or image volume.
const containerMode = 0o700

func (d directoryVolumes) PoolResources(_ context.Context, p Pool) (*api.ResourcesStoragePool, error) {
	return filesystemResources(d.root(p))
}

func (d directoryVolumes) FindVolume(_ context.Context, p Pool, v Volume) (path string, found bool, err error) {
	path = v.pathIn(d.root(p))
	if _, err = os.Lstat(path); errors.Is(err, fs.ErrNotExist) {
		return path, false, nil
	}
	return path, err == nil, err
}

func (d directoryVolumes) ListVolumes(_ context.Context, p Pool, dir string) ([]string, error) {
	return listDirectories(d.root(p), dir)
}

func listDirectories(root, dir string) ([]string, error) {
	entries, err := os.ReadDir(filepath.Join(root, dir))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	return collect.Map(entries, os.DirEntry.Name), nil
}

// CheckVolume refuses a new volume whose path is taken.
func (d directoryVolumes) CheckVolume(ctx context.Context, p Pool, v Volume) error {
	path, found, err := d.FindVolume(ctx, p, v)
	if found {
		return api.Errorf(api.Conflict, "The storage volume %q cannot be created: '%s' already exists", v.Name, path).
			WithHint("move it away, or choose another name; its contents are unchanged")
	}
	return err
}

// createParentDir creates the directory that holds the volumes of v's kind.
func createParentDir(root string, v Volume) error {
	if v.Kind == KindCustom {
		return os.MkdirAll(filepath.Join(root, v.dir()), 0o711) // see MountVolume
	}
	return os.MkdirAll(filepath.Join(root, v.dir()), containerMode)
}

// createDirectory creates a volume's directory with mkdir, and durably writes its initial content.
func createDirectory(ctx context.Context, root string, p Pool, v Volume, fill Filler, mkdir func(path string) error) error {
	path := v.pathIn(root)
	if err := createParentDir(root, v); err != nil {
		return err
	}
	if err := mkdir(path); err != nil {
		return err
	}
	if v.Kind != KindCustom {
		if err := os.Chmod(path, containerMode); err != nil {
			return err
		}
	}
	switch {
	case v.isBlock():
		return createBlockFile(ctx, root, p, v, fill)
	case fill != nil:
		return fillAndSync(ctx, path, fill)
	}
	return errors.Join(setInitial(path, v), durable.Sync(path))
}

func createBlockFile(ctx context.Context, root string, p Pool, v Volume, fill Filler) error {
	size, err := v.capacity(p)
	if err != nil {
		return err
	}
	file, err := os.OpenFile(blockFile(root, v), os.O_CREATE|os.O_EXCL|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	err = errors.Join(file.Truncate(int64(size)), file.Sync(), file.Close(), durable.Sync(v.pathIn(root)))
	if err != nil || fill == nil {
		return err
	}
	return fill(ctx, file.Name())
}

// MountVolume returns the path of a volume. The owner and mode of a custom volume are the user's, so access to it is
// restricted at its parent.
func (d directoryVolumes) MountVolume(_ context.Context, p Pool, v Volume) (string, error) {
	root := d.root(p)
	if v.Kind != KindCustom {
		return v.pathIn(root), nil
	}
	return v.pathIn(root), os.Chmod(filepath.Join(root, v.dir()), containerMode)
}

func (directoryVolumes) UnmountVolume(context.Context, Pool, Volume) error { return nil }

const blockFileName = "root.img"

// blockFile returns the disk image of a block volume.
func blockFile(root string, v Volume) string { return filepath.Join(v.pathIn(root), blockFileName) }

// BlockPath returns the disk image. An imported volume could have a symbolic link in its place.
func (d directoryVolumes) BlockPath(_ context.Context, p Pool, v Volume) (string, error) {
	path := blockFile(d.root(p), v)
	if info, err := os.Lstat(path); err != nil || !info.Mode().IsRegular() {
		return "", api.Errorf(api.BadRequest, "The block volume has no disk image: %s is missing or not a regular file", blockFileName)
	}
	return path, nil
}

// planBlockFile is PlanResize for a disk image. It never returns nil, because an interrupted resize may lack its sync.
func planBlockFile(root string, p Pool, v Volume) (*Resize, error) {
	size, err := v.capacity(p)
	if err != nil {
		return nil, err
	}
	info, err := os.Stat(blockFile(root, v))
	if err != nil {
		return nil, err
	}
	r := Resize{From: uint64(info.Size()), To: size}
	return &r, checkGrowth(v, r)
}

// deleteDirectory deletes a volume with remove. It first moves the volume to its staging name, so that a partly deleted
// volume is never mistaken for a complete one.
func deleteDirectory(root string, v Volume, remove func(path string) error) error {
	path, staging := v.pathIn(root), v.staging().pathIn(root)
	if err := remove(staging); err != nil || staging == path {
		return err
	}
	if err := checkNoMounts(path); err != nil {
		return err
	}
	switch err := os.Rename(path, staging); {
	case errors.Is(err, fs.ErrNotExist):
		return nil
	case v.Kind != KindImage && (errors.Is(err, unix.ENOSPC) || errors.Is(err, unix.EDQUOT)):
		return remove(path) // unlike an image, a deleted volume is never used again
	case err != nil:
		return err
	}
	if err := durable.Sync(filepath.Dir(path)); err != nil {
		return err
	}
	return remove(staging)
}

// removeVolumeDirs removes all volumes below a pool's root.
func removeVolumeDirs(root string) error {
	for _, dir := range volumeDirs {
		if err := removeAll(filepath.Join(root, dir)); err != nil {
			return err
		}
	}
	return nil
}
