package storage

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"path/filepath"

	"incusd/api"
	"incusd/internal/durable"
)

// volumesFolder is the folder of the custom volumes in a pool's root.
const volumesFolder = "custom"

// poolFolders has all folders that a driver makes in a pool's root.
var poolFolders = []string{volumesFolder, instancesFolder, imagesFolder}

// dirDriver makes a pool in any folder. The folder has the pool's mark as long as the pool is there. Volumes are
// folders in it, and their size is not limited.
type dirDriver struct {
	place
	run runner
}

func (d *dirDriver) available(context.Context) (string, error) { return "1", nil }

// root returns the pool's folder: the source, or a folder in the state directory.
func (d *dirDriver) root(p Pool) string {
	if source := p.Config["source"]; source != "" {
		return source
	}
	return d.mountpoint(p)
}

func (d *dirDriver) isOwn(p Pool) bool { return d.place.isOwn(d.root(p), p) }

func (d *dirDriver) check(_ context.Context, p Pool) error {
	root := d.root(p)
	if !d.isOwn(p) {
		if err := checkSourceFolder(d.place, root); err != nil {
			return err
		}
	}
	if err := checkUnclaimed(root); err != nil {
		return err
	}
	return checkEmpty(root)
}

// checkSourceFolder refuses a source that is not an existing folder outside of the state directory.
func checkSourceFolder(at place, path string) error {
	if !filepath.IsAbs(path) {
		return api.Errorf(api.ConfigInvalid, "Source path '%s' isn't absolute", path)
	}
	if at.has(path) {
		return api.Errorf(api.ConfigInvalid, "Source path '%s' is within the Incus directory", path)
	}
	info, err := os.Stat(path)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return api.Errorf(api.ConfigInvalid, "Source path '%s' doesn't exist", path).WithHint("make the folder on this member first")
	case err != nil:
		return err
	case !info.IsDir():
		return api.Errorf(api.ConfigInvalid, "Source path '%s' isn't a folder", path)
	}
	return nil
}

// checkEmpty refuses a folder that has something in it. The folder need not exist.
func checkEmpty(path string) error {
	entries, err := os.ReadDir(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	if len(entries) > 0 {
		return api.Errorf(api.ConfigInvalid, "Source path '%s' isn't empty", path).WithHint("choose an empty folder; nothing in it was touched")
	}
	return nil
}

func (d *dirDriver) create(_ context.Context, p Pool) (map[string]string, error) {
	root := d.root(p)
	if d.isOwn(p) {
		if err := os.MkdirAll(root, 0o711); err != nil {
			return nil, err
		}
	}
	return map[string]string{"source": root}, claim(root, p)
}

// mount does nothing. The administrator mounts the disk of a folder.
func (d *dirDriver) mount(context.Context, Pool) error { return nil }

func (d *dirDriver) present(_ context.Context, p Pool) error { return checkOwned(d.root(p), p) }

func (d *dirDriver) found(_ context.Context, p Pool) bool { return checkOwned(d.root(p), p) == nil }

func (d *dirDriver) release(context.Context, Pool) error { return nil }

func (d *dirDriver) update(_ context.Context, _, next Pool) (map[string]string, error) {
	return map[string]string{"source": d.root(next)}, nil
}

// remove removes the pool from its folder. A folder that the user has given stays, and is empty again.
func (d *dirDriver) remove(_ context.Context, p Pool) (kept string, err error) {
	root := d.root(p)
	kept, err = release(root, p, func() error { return removeFolders(root) })
	if err != nil || kept != "" || !d.isOwn(p) {
		return kept, err
	}
	return removeFolder(root)
}

// removeFolders removes all folders that a driver has made in a pool's root.
func removeFolders(root string) error {
	for _, folder := range poolFolders {
		if err := removeTree(filepath.Join(root, folder)); err != nil {
			return err
		}
	}
	return nil
}

// removeTree removes a folder with everything in it. It refuses a folder with a disk mounted in it, since the data on
// that disk are not the pool's.
func removeTree(path string) error {
	if err := checkNoMounts(path); err != nil {
		return err
	}
	return os.RemoveAll(path)
}

func (d *dirDriver) resources(_ context.Context, p Pool) (*api.ResourcesStoragePool, error) {
	return measure(d.root(p))
}

func (d *dirDriver) volume(p Pool, v Volume) string {
	return filepath.Join(d.root(p), volumesFolder, v.directory())
}

func (d *dirDriver) checkVolume(_ context.Context, p Pool, v Volume) error {
	return checkFolderVolume(d.volume(p, v), v)
}

// checkFolderVolume refuses a volume if there is something in its place.
func checkFolderVolume(path string, v Volume) error {
	_, err := os.Lstat(path)
	switch {
	case err == nil:
		return api.Errorf(api.Conflict, "The storage volume %q cannot be made: '%s' is there already", v.Name, path).
			WithHint("move it away, or choose another name; nothing in it was touched")
	case errors.Is(err, fs.ErrNotExist):
		return nil
	}
	return err
}

func (d *dirDriver) createVolume(_ context.Context, p Pool, v Volume) error {
	return makeFolderVolume(d.volume(p, v), v, func(path string) error { return os.Mkdir(path, 0o711) })
}

// makeFolderVolume makes a folder. For a block volume it also makes a file in the folder, which is the disk.
func makeFolderVolume(path string, v Volume, mkdir func(string) error) error {
	if err := os.MkdirAll(filepath.Dir(path), 0o711); err != nil {
		return err
	}
	if err := mkdir(path); err != nil {
		return err
	}
	if v.ContentType != api.VolumeBlock {
		return errors.Join(setInitial(path, v), durable.Sync(path))
	}
	size, err := blockSize(v)
	if err != nil {
		return err
	}
	file, err := os.OpenFile(blockFile(path), os.O_CREATE|os.O_EXCL|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	return errors.Join(file.Truncate(int64(size)), file.Sync(), file.Close(), durable.Sync(path))
}

func blockFile(volume string) string { return filepath.Join(volume, "root.img") }

// blockSize returns the size of a block volume, in bytes.
func blockSize(v Volume) (uint64, error) {
	if text := v.Config["size"]; text != "" {
		return ParseSize(text)
	}
	return 10 * gibibyte, nil
}

func (d *dirDriver) updateVolume(_ context.Context, p Pool, before, next Volume) error {
	return changeFolderVolume(d.volume(p, before), d.volume(p, next), before, next)
}

// changeFolderVolume renames a volume that is a folder. If the volume is a disk, it also makes that larger.
func changeFolderVolume(from, to string, before, next Volume) error {
	at, err := whereIs(next, from, to, lookAtFolder)
	if err != nil {
		return err
	}
	if next.ContentType != api.VolumeBlock {
		return renameFolder(at, to)
	}
	size, resized, err := newSize(before, next)
	if err != nil {
		return err
	}
	if resized {
		info, err := os.Stat(blockFile(at))
		if err != nil {
			return err
		}
		if err := checkGrowth(next, uint64(info.Size()), size); err != nil {
			return err
		}
	}
	if err := renameFolder(at, to); err != nil || !resized {
		return err
	}
	return truncateSynced(blockFile(to), int64(size))
}

// newSize returns the size in bytes that a change gives to a volume. resized is false if the change has no size, or the
// same size in another spelling. The volume then keeps its size.
func newSize(before, next Volume) (size uint64, resized bool, err error) {
	text := next.Config["size"]
	if text == "" || text == before.Config["size"] {
		return 0, false, nil
	}
	size, err = ParseSize(text)
	if old, err := ParseSize(before.Config["size"]); err == nil && old == size {
		return 0, false, nil
	}
	return size, err == nil, err
}

// checkGrowth refuses to make a volume smaller, since the data behind the new end would be lost.
func checkGrowth(v Volume, now, next uint64) error {
	if next < now {
		return api.Errorf(api.ConfigInvalid, "Invalid value for option %q: the volume %q has %s and cannot shrink", "size", v.Name, FormatSize(now)).
			WithHint("make a smaller volume and copy what is needed")
	}
	return nil
}

// whereIs returns the place of a volume that moves from one place to another. That may be the new place already, if an
// earlier change was cut off. If there is something in both places, the one at the new place is not the volume. whereIs
// refuses that before anything is changed. look fails if there is nothing in a place.
func whereIs(v Volume, from, to string, look func(place string) error) (string, error) {
	if from == to {
		return from, nil
	}
	if err := look(to); err != nil {
		if saysNotThere(err) {
			err = nil
		}
		return from, err
	}
	switch err := look(from); {
	case err == nil:
		return "", api.Errorf(api.Conflict, "The storage volume cannot be called %q: '%s' is there already", v.Name, to).
			WithHint("move it away, or choose another name; nothing in it was touched")
	case !saysNotThere(err):
		return "", err
	}
	return to, nil
}

func lookAtFolder(path string) error {
	_, err := os.Lstat(path)
	return err
}

func renameFolder(from, to string) error {
	if from == to {
		return nil
	}
	return os.Rename(from, to)
}

func (d *dirDriver) removeVolume(_ context.Context, p Pool, v Volume) (kept string, err error) {
	return "", removeTree(d.volume(p, v))
}
