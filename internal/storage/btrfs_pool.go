package storage

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"golang.org/x/sys/unix"

	"incusd/api"
	"incusd/internal/durable"
)

// btrfsDriver makes a pool in a loop file, on a block device, or as a subvolume of an existing btrfs. The pool's mark
// is in its root. Volumes are subvolumes, with a quota if they have a size.
type btrfsDriver struct {
	place
	run runner
}

func (d *btrfsDriver) available(ctx context.Context) (string, error) {
	if err := errors.Join(asRoot(), tools("btrfs", "mkfs.btrfs", "mount", "umount", "losetup", "wipefs", "blkid")); err != nil {
		return "", err
	}
	if err := loadFilesystem(ctx, d.run, "btrfs"); err != nil {
		return "", err
	}
	out, err := d.run(ctx, "btrfs", "--version")
	if err != nil {
		return "", err
	}
	line, _, _ := strings.Cut(strings.TrimSpace(out), "\n")
	return strings.TrimPrefix(line, "btrfs-progs v"), nil
}

// isSubvolume reports whether the pool is a subvolume of an existing btrfs.
func (d *btrfsDriver) isSubvolume(p Pool) bool {
	return !d.isLoop(p) && !isBlockDevice(p.Config["source"]) && !strings.HasPrefix(p.Config["source"], "/dev/")
}

// root returns the folder that has the pool's volumes.
func (d *btrfsDriver) root(p Pool) string {
	if d.isSubvolume(p) {
		return p.Config["source"]
	}
	return d.mountpoint(p)
}

// label returns the label of the pool's file system. mkfs sets it, so that no other file system is ever taken for the
// pool's and wiped.
func label(p Pool) string { return "incus-" + p.key() }

func (d *btrfsDriver) check(ctx context.Context, p Pool) error {
	source := p.Config["source"]
	switch {
	case d.isLoop(p):
		if err := d.checkLoop(p); err != nil {
			return err
		}
		return checkMountpoint(d.mountpoint(p))
	case isBlockDevice(source):
		if err := checkDevice(ctx, d.run, p); err != nil {
			return err
		}
		return checkMountpoint(d.mountpoint(p))
	case strings.HasPrefix(source, "/dev/"):
		return api.Errorf(api.ConfigInvalid, "Source device '%s' doesn't exist on this member, or is no block device", source)
	case p.Config["size"] != "":
		return api.Errorf(api.ConfigInvalid, "Invalid option %q: a pool in %s has no size of its own", "size", source)
	}
	return d.checkSubvolume(p)
}

// checkMountpoint refuses a mount point that is in use, or that has something in it, which a mount would hide.
func checkMountpoint(path string) error {
	source, mounted, err := mountedAt(path)
	if err != nil {
		return err
	}
	if mounted {
		return api.Errorf(api.Conflict, "'%s' is mounted at '%s'", source, path).WithHint("unmount it, or choose another name for the pool")
	}
	return checkEmpty(path)
}

// checkSubvolume refuses a source that cannot become a subvolume.
func (d *btrfsDriver) checkSubvolume(p Pool) error {
	source := p.Config["source"]
	if !filepath.IsAbs(source) {
		return api.Errorf(api.ConfigInvalid, "Source path '%s' isn't absolute", source)
	}
	if d.has(source) && !d.isOwn(source, p) {
		return api.Errorf(api.ConfigInvalid, "Source path '%s' is within the Incus directory", source)
	}
	if err := checkUnclaimed(source); err != nil {
		return err
	}
	parent := filepath.Dir(source)
	switch _, err := os.Stat(source); {
	case err == nil:
		return checkIsBtrfs(source, source, checkEmpty)
	case d.isOwn(source, p):
		for !exists(parent) { // this ends, since the state directory exists
			parent = filepath.Dir(parent)
		}
	case !exists(parent):
		return api.Errorf(api.ConfigInvalid, "Source path '%s' doesn't exist", parent).WithHint("make that folder on this member first; the subvolume is made in it")
	}
	return checkIsBtrfs(source, parent, func(string) error { return nil })
}

func exists(path string) bool {
	_, err := os.Stat(path)
	return err == nil
}

// checkIsBtrfs refuses a source if the folder is not on a btrfs, or if also refuses the folder.
func checkIsBtrfs(source, folder string, also func(folder string) error) error {
	var s unix.Statfs_t
	if err := unix.Statfs(folder, &s); err != nil {
		return err
	}
	if s.Type != unix.BTRFS_SUPER_MAGIC {
		return api.Errorf(api.ConfigInvalid, "Source path '%s' isn't on a btrfs", source).WithHint("leave source empty for a loop file, or give a block device or a path on a btrfs")
	}
	return also(folder)
}

func (d *btrfsDriver) create(ctx context.Context, p Pool) (map[string]string, error) {
	source := p.Config["source"]
	switch {
	case d.isSubvolume(p):
		return map[string]string{"source": source}, d.createSubvolume(ctx, p)
	case isBlockDevice(source):
		if err := wipe(ctx, d.run, p); err != nil {
			return nil, err
		}
		if err := d.format(ctx, p, source); err != nil {
			return nil, err
		}
		return map[string]string{"source": source}, d.mountNew(ctx, p)
	}
	size, err := d.createLoop(p)
	if err != nil {
		return nil, err
	}
	if err := d.format(ctx, p, d.loopFile(p)); err != nil {
		return nil, err
	}
	chosen := chosenSize(p, size)
	chosen["source"] = d.loopFile(p)
	return chosen, d.mountNew(ctx, p)
}

// createSubvolume makes the pool's subvolume under a temporary name, marks it, and only then moves it to the source. So
// a subvolume without a mark at the source is never the pool's. If the source is an existing empty folder, the pool
// uses that.
func (d *btrfsDriver) createSubvolume(ctx context.Context, p Pool) error {
	source := p.Config["source"]
	if exists(source) {
		m := markOf(p)
		m.Kept = true
		return claimAs(source, p, m)
	}
	if d.isOwn(source, p) {
		if err := os.MkdirAll(filepath.Dir(source), 0o711); err != nil {
			return err
		}
	}
	begun := draft(filepath.Dir(source), p)
	if _, err := d.run(ctx, "btrfs", "subvolume", "create", begun); err != nil {
		return err
	}
	if err := claim(begun, p); err != nil {
		return err
	}
	if err := unix.Renameat2(unix.AT_FDCWD, begun, unix.AT_FDCWD, source, unix.RENAME_NOREPLACE); err != nil {
		return fmt.Errorf("give the subvolume its place at %s: %w", source, err)
	}
	return durable.Sync(filepath.Dir(source))
}

func (d *btrfsDriver) format(ctx context.Context, p Pool, on string) error {
	args := []string{"--quiet", "--label", label(p)}
	args = append(args, strings.Fields(p.Config["btrfs.create_options"])...)
	_, err := d.run(ctx, "mkfs.btrfs", append(args, on)...)
	return err
}

// mountNew mounts a new file system, and marks it.
func (d *btrfsDriver) mountNew(ctx context.Context, p Pool) error {
	if err := d.attach(ctx, p); err != nil {
		return err
	}
	return claim(d.mountpoint(p), p)
}

// mount mounts the source. Devices may change their names, so it unmounts the source again if that is not the pool.
func (d *btrfsDriver) mount(ctx context.Context, p Pool) error {
	if d.isSubvolume(p) {
		return nil
	}
	at := d.mountpoint(p)
	if _, mounted, err := mountedAt(at); err != nil || mounted {
		return err
	}
	if err := d.attach(ctx, p); err != nil {
		return err
	}
	if why := d.present(ctx, p); why != nil {
		_, err := d.run(ctx, "umount", at)
		return errors.Join(why, err)
	}
	return nil
}

func (d *btrfsDriver) present(_ context.Context, p Pool) error { return checkOwned(d.root(p), p) }

func (d *btrfsDriver) found(ctx context.Context, p Pool) bool {
	if d.isSubvolume(p) {
		return checkOwned(p.Config["source"], p) == nil
	}
	has, err := d.labelOf(ctx, p.Config["source"])
	return err == nil && has == label(p)
}

func (d *btrfsDriver) release(ctx context.Context, p Pool) error {
	if d.isSubvolume(p) {
		return nil
	}
	_, err := d.detach(ctx, p)
	return err
}

// labelOf reads the label of a file system from the device itself, and not from a cache.
func (d *btrfsDriver) labelOf(ctx context.Context, device string) (string, error) {
	has, err := d.run(ctx, "blkid", "--probe", "--output", "value", "--match-tag", "LABEL", device)
	return strings.TrimSpace(has), err
}

// attach mounts the source.
func (d *btrfsDriver) attach(ctx context.Context, p Pool) error {
	at := d.mountpoint(p)
	source, options := p.Config["source"], "user_subvol_rm_allowed"
	if d.isLoop(p) {
		source, options = d.loopFile(p), "loop,"+options
	}
	if more := p.Config["btrfs.mount_options"]; more != "" {
		options += "," + more
	}
	if _, err := os.Stat(source); errors.Is(err, fs.ErrNotExist) {
		return api.Errorf(api.Unavailable, "The source '%s' doesn't exist", source).WithHint("restore it; the pool comes back by itself")
	}
	if err := os.MkdirAll(at, 0o711); err != nil {
		return err
	}
	_, err := d.run(ctx, "mount", "-t", "btrfs", "-o", options, source, at)
	return err
}

func (d *btrfsDriver) update(ctx context.Context, before, next Pool) (map[string]string, error) {
	if !d.isSubvolume(next) {
		const key = "btrfs.mount_options"
		if err := remount(ctx, d.run, d.mountpoint(next), key, before.Config[key], next.Config[key]); err != nil {
			return nil, err
		}
	}
	return nil, d.growLoop(ctx, d.run, before, next, func(string) error {
		_, err := d.run(ctx, "btrfs", "filesystem", "resize", "max", d.mountpoint(next))
		if size, _ := ParseSize(next.Config["size"]); err != nil && size < leastGrown {
			return api.Errorf(api.ConfigInvalid, "Invalid value for option %q: a btrfs file system that grows needs at least %d MiB", "size", leastGrown/mebibyte)
		}
		return err
	})
}

// leastGrown is the size below which the kernel resizes no btrfs file system, though there may be smaller ones.
const leastGrown = 256 * mebibyte

func (d *btrfsDriver) remove(ctx context.Context, p Pool) (kept string, err error) {
	if d.isSubvolume(p) {
		return d.removeSubvolumes(ctx, p)
	}
	if kept, err = d.detach(ctx, p); err != nil {
		return kept, err
	}
	also, err := d.removeSource(ctx, p)
	return joinKept(kept, also), err
}

// joinKept joins the descriptions of what was kept in two places.
func joinKept(kept, also string) string {
	if kept != "" && also != "" {
		return kept + "; " + also
	}
	return kept + also
}

// detach unmounts the pool. If something else is mounted in its place, that stays.
func (d *btrfsDriver) detach(ctx context.Context, p Pool) (kept string, err error) {
	at := d.mountpoint(p)
	for {
		source, mounted, err := mountedAt(at)
		switch {
		case err != nil:
			return "", err
		case !mounted:
			return removeFolder(at)
		}
		if ours, err := d.isMountOf(p, source); err != nil || !ours {
			return fmt.Sprintf("'%s', which isn't the pool's, is mounted at '%s'", source, at), err
		}
		if _, err := d.run(ctx, "umount", at); err != nil {
			return "", err
		}
	}
}

// isMountOf reports whether the pool is mounted at its mount point. The mark says so or, if there is no mark yet, the
// source.
func (d *btrfsDriver) isMountOf(p Pool, source string) (bool, error) {
	if m, marked, err := readMark(d.mountpoint(p)); err != nil || marked {
		return m.isOf(p), err
	}
	if !d.isLoop(p) {
		return resolve(source) == resolve(p.Config["source"]), nil
	}
	if !d.ownsLoop(p) {
		return false, nil
	}
	device, err := loopDevice(d.loopFile(p))
	return source == device, err
}

// removeSource removes the loop file, or the file system on the device.
func (d *btrfsDriver) removeSource(ctx context.Context, p Pool) (kept string, err error) {
	source := p.Config["source"]
	if d.isLoop(p) {
		return d.removeLoop(ctx, d.run, p)
	}
	if !isBlockDevice(source) {
		return fmt.Sprintf("the source '%s' isn't there; what is on it stays", source), nil
	}
	has, err := d.labelOf(ctx, source)
	switch {
	case err == nil && has == label(p):
		_, err = d.run(ctx, "wipefs", "--all", source)
		return "", err
	case err != nil && !saysNotThere(err):
		return "", err
	}
	return fmt.Sprintf("the device '%s' has no label of the pool's", source), nil
}

// removeSubvolumes removes the pool's subvolume and the volumes in it.
func (d *btrfsDriver) removeSubvolumes(ctx context.Context, p Pool) (kept string, err error) {
	source := p.Config["source"]
	if err := d.removeTree(ctx, draft(filepath.Dir(source), p)); err != nil {
		return "", err
	}
	m, marked, err := readMark(source)
	switch {
	case err == nil && marked && m.isOf(p) && m.Kept:
		return release(source, p, func() error {
			if err := d.removeVolumes(ctx, source); err != nil {
				return err
			}
			return removeFolders(source)
		})
	case err == nil && marked && m.isOf(p):
		return "", d.removeTree(ctx, source)
	case err == nil && marked:
		return fmt.Sprintf("'%s' is %s", source, m), nil
	case err != nil && !errors.Is(err, unix.ENOTDIR):
		return "", err
	}
	if _, err := os.Lstat(source); err == nil {
		kept = fmt.Sprintf("'%s' has no mark of the pool", source)
	}
	return kept, nil
}

// removeTree removes a subvolume and the volumes in it. The mark goes last, with the subvolume itself.
func (d *btrfsDriver) removeTree(ctx context.Context, path string) error {
	if err := d.removeVolumes(ctx, path); err != nil {
		return err
	}
	return d.removeSubvolume(ctx, path)
}

// removeVolumes removes the subvolumes of the pool in the folder path.
func (d *btrfsDriver) removeVolumes(ctx context.Context, path string) error {
	for _, folder := range poolFolders {
		volumes, err := os.ReadDir(filepath.Join(path, folder))
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
		for _, v := range volumes {
			volume := filepath.Join(path, folder, v.Name())
			if !isSubvolumeRoot(volume) {
				continue // a folder goes with the pool's subvolume
			}
			if err := d.removeSubvolume(ctx, volume); err != nil {
				return err
			}
		}
	}
	return nil
}

// isSubvolumeRoot reports whether a path on a btrfs is a subvolume.
func isSubvolumeRoot(path string) bool {
	const rootInode = 256 // BTRFS_FIRST_FREE_OBJECTID
	var s unix.Stat_t
	return unix.Lstat(path, &s) == nil && s.Ino == rootInode
}

// removeSubvolume removes a subvolume with everything in it.
func (d *btrfsDriver) removeSubvolume(ctx context.Context, path string) error {
	if _, err := os.Lstat(path); errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err := checkNoMounts(path); err != nil {
		return err
	}
	_, why := d.run(ctx, "btrfs", "subvolume", "delete", path)
	if why == nil {
		return nil
	}
	// Programs may have made subvolumes in the volume. The kernel only removes a subvolume that has no others in it.
	nested, err := d.nested(ctx, path)
	if err != nil || len(nested) == 0 {
		return errors.Join(why, err)
	}
	// Nothing can be removed from a read-only subvolume. If this fails, the removal fails too and says why.
	_, _ = d.run(ctx, "btrfs", "property", "set", "-f", path, "ro", "false")
	for _, inner := range nested {
		if err := d.removeSubvolume(ctx, inner); err != nil {
			return err
		}
	}
	_, err = d.run(ctx, "btrfs", "subvolume", "delete", path)
	return err
}

// nested lists the subvolumes directly in a subvolume. The tool prints their paths from the root of the file system,
// which need not be mounted.
func (d *btrfsDriver) nested(ctx context.Context, path string) ([]string, error) {
	shown, err := d.run(ctx, "btrfs", "subvolume", "show", path)
	if err != nil {
		return nil, err
	}
	name, _, _ := strings.Cut(shown, "\n")
	listed, err := d.run(ctx, "btrfs", "subvolume", "list", "-o", path)
	if err != nil {
		return nil, err
	}
	var found []string
	for line := range strings.Lines(listed) {
		_, inner, _ := strings.Cut(strings.TrimSuffix(line, "\n"), " path ")
		if below, ok := strings.CutPrefix(inner, strings.TrimSpace(name)+"/"); ok {
			found = append(found, filepath.Join(path, below))
		}
	}
	return found, nil
}

func (d *btrfsDriver) resources(_ context.Context, p Pool) (*api.ResourcesStoragePool, error) {
	return measure(d.root(p))
}

func (d *btrfsDriver) volume(p Pool, v Volume) string {
	return filepath.Join(d.root(p), volumesFolder, v.directory())
}

func (d *btrfsDriver) checkVolume(_ context.Context, p Pool, v Volume) error {
	return checkFolderVolume(d.volume(p, v), v)
}

func (d *btrfsDriver) createVolume(ctx context.Context, p Pool, v Volume) error {
	path := d.volume(p, v)
	err := makeFolderVolume(path, v, func(path string) error {
		_, err := d.run(ctx, "btrfs", "subvolume", "create", path)
		return err
	})
	if err != nil || v.ContentType == api.VolumeBlock || v.Config["size"] == "" {
		return err
	}
	size, err := ParseSize(v.Config["size"])
	if err != nil || size == 0 {
		return err
	}
	if err := d.countSpace(ctx, p); err != nil {
		return err
	}
	return d.limit(ctx, path, decimal(size))
}

// countSpace makes the file system count the space of each subvolume, and waits until it has done so.
func (d *btrfsDriver) countSpace(ctx context.Context, p Pool) error {
	if _, err := d.run(ctx, "btrfs", "quota", "enable", d.root(p)); err != nil {
		return err
	}
	_, err := d.run(ctx, "btrfs", "quota", "rescan", "-W", d.root(p))
	return err
}

// limit sets the quota of a subvolume: a number of bytes, or "none".
func (d *btrfsDriver) limit(ctx context.Context, path, bytes string) error {
	_, err := d.run(ctx, "btrfs", "qgroup", "limit", bytes, path)
	return err
}

func (d *btrfsDriver) updateVolume(ctx context.Context, p Pool, before, next Volume) error {
	from, to := d.volume(p, before), d.volume(p, next)
	if next.ContentType == api.VolumeBlock {
		return changeFolderVolume(from, to, before, next)
	}
	at, err := whereIs(next, from, to, lookAtFolder)
	if err != nil {
		return err
	}
	size, resized, err := newSize(before, next)
	if err != nil {
		return err
	}
	if size > 0 {
		if err := d.checkRoom(ctx, p, at, fmt.Sprintf("the volume %q", next.Name), size); err != nil {
			return err
		}
	}
	if err := renameFolder(at, to); err != nil {
		return err
	}
	switch {
	case size > 0:
		return d.limit(ctx, to, decimal(size))
	case resized, before.Config["size"] != "" && next.Config["size"] == "":
		if _, _, err := counted(to); errors.Is(err, errNoQuotas) {
			return nil
		}
		return d.limit(ctx, to, "none")
	}
	return nil
}

// checkRoom refuses a quota that is below the space in use. Such a subvolume could not even remove a file. what names
// the subvolume in the message.
func (d *btrfsDriver) checkRoom(ctx context.Context, p Pool, path, what string, size uint64) error {
	if err := d.countSpace(ctx, p); err != nil {
		return err
	}
	if _, err := d.run(ctx, "btrfs", "filesystem", "sync", path); err != nil { // data that are not written yet are not counted
		return err
	}
	used, _, err := counted(path)
	if err != nil {
		return err
	}
	return checkFits(what, used, size)
}

func (d *btrfsDriver) removeVolume(ctx context.Context, p Pool, v Volume) (kept string, err error) {
	return "", d.removeSubvolume(ctx, d.volume(p, v))
}
