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
	"incusd/internal/base/durable"
)

// btrfsDriver keeps a pool in a loop file, on a block device, or in a subvolume of an existing btrfs. The pool's root has
// its marker. Volumes are subvolumes, limited by qgroups.
type btrfsDriver struct{ directoryVolumes }

func newBtrfsDriver(h host) *btrfsDriver { return &btrfsDriver{directoryVolumes{h, h.btrfsRoot}} }

func (d *btrfsDriver) Available(ctx context.Context) (string, error) {
	if err := errors.Join(requireRoot(), requireTools("btrfs", "mkfs.btrfs", "mount", "umount", "losetup", "wipefs", "blkid")); err != nil {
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

func (d *btrfsDriver) Features(p Pool) Features {
	return Features{
		CachesImages: true, LimitsSize: true, TearsWrites: true, Subvolumes: true, ErasesSource: true,
		Root: d.root(p), SharesFilesystem: d.isSubvolume(p),
	}
}

// isSubvolume reports whether the pool is a subvolume of an existing btrfs.
func (h host) isSubvolume(p Pool) bool {
	return !h.isLoop(p) && !isBlockDevice(p.Config["source"]) && !strings.HasPrefix(p.Config["source"], "/dev/")
}

// btrfsRoot returns the directory that contains the pool's volumes.
func (h host) btrfsRoot(p Pool) string {
	if h.isSubvolume(p) {
		return p.Config["source"]
	}
	return h.mountpoint(p)
}

const btrfsLabelPrefix = "incus-"

// btrfsLabel returns the label of the pool's file system. mkfs sets it, so it proves ownership before there is a marker.
func btrfsLabel(p Pool) string { return btrfsLabelPrefix + p.key() }

func (d *btrfsDriver) CheckPool(ctx context.Context, p Pool) error {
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
		return api.Errorf(api.ConfigInvalid, "Source device '%s' doesn't exist on this member, or is not a block device", source)
	case p.Config["size"] != "":
		return api.Errorf(api.ConfigInvalid, "Invalid option %q: a pool in %s has no size of its own", "size", source)
	}
	return d.checkSubvolume(p)
}

// checkMountpoint refuses a mount point that is in use, or whose files a mount would hide.
func checkMountpoint(path string) error {
	source, mounted, err := mountedAt(path)
	if err != nil {
		return err
	}
	if mounted {
		return api.Errorf(api.Conflict, "'%s' is mounted at '%s'", source, path).
			WithHint("unmount it, or choose another name for the pool; " + recoverHint)
	}
	return checkEmpty(path)
}

// checkSubvolume refuses a source that cannot become a subvolume.
func (d *btrfsDriver) checkSubvolume(p Pool) error {
	source := p.Config["source"]
	if !filepath.IsAbs(source) {
		return api.Errorf(api.ConfigInvalid, "Source path '%s' isn't absolute", source)
	}
	if d.inStateDir(source) && !d.isMountpoint(source, p) {
		return api.Errorf(api.ConfigInvalid, "Source path '%s' is within the Incus directory", source)
	}
	if err := checkUnclaimed(source); err != nil {
		return err
	}
	parent := filepath.Dir(source)
	switch _, err := os.Stat(source); {
	case err == nil:
		return checkIsBtrfs(source, source, checkEmpty)
	case d.isMountpoint(source, p):
		for !exists(parent) { // terminates, because the state directory exists
			parent = filepath.Dir(parent)
		}
	case !exists(parent):
		return api.Errorf(api.ConfigInvalid, "Source path '%s' doesn't exist", parent).
			WithHint("create that directory on this member first; the subvolume is created in it")
	}
	return checkIsBtrfs(source, parent, func(string) error { return nil })
}

// checkIsBtrfs refuses a source unless dir is on a btrfs and passes a further check.
func checkIsBtrfs(source, dir string, more func(dir string) error) error {
	var s unix.Statfs_t
	if err := unix.Statfs(dir, &s); err != nil {
		return err
	}
	if s.Type != unix.BTRFS_SUPER_MAGIC {
		return api.Errorf(api.ConfigInvalid, "Source path '%s' isn't on a btrfs", source).
			WithHint("leave source empty for a loop file, or give a block device or a path on a btrfs")
	}
	return more(dir)
}

func (d *btrfsDriver) CreatePool(ctx context.Context, p Pool) (map[string]string, error) {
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

// createSubvolume creates and marks the pool's subvolume under a temporary name before moving it to the source, so an
// unmarked subvolume at the source is never the pool's. An existing empty directory is used as it is.
func (d *btrfsDriver) createSubvolume(ctx context.Context, p Pool) error {
	source := p.Config["source"]
	if exists(source) {
		m := markerOf(p)
		m.Kept = true
		return claimAs(source, p, m)
	}
	if d.isMountpoint(source, p) {
		if err := os.MkdirAll(filepath.Dir(source), 0o711); err != nil {
			return err
		}
	}
	staging := stagingPath(filepath.Dir(source), p)
	if _, err := d.run(ctx, "btrfs", "subvolume", "create", staging); err != nil {
		return err
	}
	if err := claim(staging, p); err != nil {
		return err
	}
	if err := unix.Renameat2(unix.AT_FDCWD, staging, unix.AT_FDCWD, source, unix.RENAME_NOREPLACE); err != nil {
		return fmt.Errorf("move the subvolume to %s: %w", source, err)
	}
	return durable.Sync(filepath.Dir(source))
}

// btrfsNodeSize is half the default of mkfs. Once a volume has hundreds of snapshots, each further one rewrites a block for every
// child of the volume's root node, so its cost is bounded by the square of this size. Smaller nodes could not hold every symbolic
// link and extended attribute of ext4.
const btrfsNodeSize = 8 << 10

func (d *btrfsDriver) format(ctx context.Context, p Pool, on string) error {
	options := strings.Fields(p.Config["btrfs.create_options"])
	if len(options) == 0 && os.Getpagesize() <= btrfsNodeSize { // other options or larger pages may need another size
		options = []string{"--nodesize", decimal(btrfsNodeSize)}
	}
	args := append([]string{"--quiet", "--label", btrfsLabel(p)}, options...)
	_, err := d.run(ctx, "mkfs.btrfs", append(args, on)...)
	return err
}

// mountNew mounts and marks a new file system.
func (d *btrfsDriver) mountNew(ctx context.Context, p Pool) error {
	if err := d.attach(ctx, p); err != nil {
		return err
	}
	return claim(d.mountpoint(p), p)
}

// MountPool unmounts the source again if it is not the pool, because device names can change.
func (d *btrfsDriver) MountPool(ctx context.Context, p Pool) error {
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
	if cause := d.CheckPresent(ctx, p); cause != nil {
		_, err := d.run(ctx, "umount", at)
		return errors.Join(cause, err)
	}
	return nil
}

func (d *btrfsDriver) CheckPresent(_ context.Context, p Pool) error { return checkOwned(d.root(p), p) }

func (d *btrfsDriver) FindPool(ctx context.Context, p Pool) (bool, error) {
	if d.isSubvolume(p) {
		return isPresent(checkOwned(p.Config["source"], p))
	}
	has, err := d.labelOf(ctx, p.Config["source"])
	return has == btrfsLabel(p), err
}

func (d *btrfsDriver) ReleasePool(ctx context.Context, p Pool) error {
	if d.isSubvolume(p) {
		return nil
	}
	_, err := d.detach(ctx, p)
	return err
}

// labelOf reads the label of a file system from the device, bypassing the blkid cache. It is "" if the device is
// missing or has no btrfs.
func (d *btrfsDriver) labelOf(ctx context.Context, device string) (string, error) {
	if isMissing(device) {
		return "", nil
	}
	has, err := d.run(ctx, "blkid", "--probe", "--output", "value", "--match-tag", "LABEL", device)
	return strings.TrimSpace(has), unlessAbsent(confirmAbsence(err, func() (bool, error) {
		found, err := signature(ctx, d.run, device)
		return strings.Contains(found, "btrfs"), err
	}))
}

// attach mounts the source.
func (d *btrfsDriver) attach(ctx context.Context, p Pool) error {
	at := d.mountpoint(p)
	source, options := p.Config["source"], "user_subvol_rm_allowed"
	if d.isLoop(p) {
		source = d.loopFile(p)
		options = "loop," + options
	}
	if more := p.Config["btrfs.mount_options"]; more != "" {
		options += "," + more
	}
	if _, err := os.Stat(source); errors.Is(err, fs.ErrNotExist) {
		return api.Errorf(api.Unavailable, "The source '%s' doesn't exist", source).WithHint("restore it; the pool recovers automatically")
	}
	if err := os.MkdirAll(at, 0o711); err != nil {
		return err
	}
	_, err := d.run(ctx, "mount", "-t", "btrfs", "-o", options, source, at)
	return err
}

// minResize is the smallest size to which the kernel resizes a btrfs, although mkfs creates smaller ones.
const minResize = 256 * mebibyte

func (d *btrfsDriver) UpdatePool(ctx context.Context, before, next Pool) (map[string]string, error) {
	if !d.isSubvolume(next) {
		const key = "btrfs.mount_options"
		if err := remount(ctx, d.run, d.mountpoint(next), key, before.Config[key], next.Config[key]); err != nil {
			return nil, err
		}
	}
	return nil, d.growLoop(ctx, before, next, func(string) error {
		_, err := d.run(ctx, "btrfs", "filesystem", "resize", "max", d.mountpoint(next))
		if size, _ := ParseSize(next.Config["size"]); err != nil && size < minResize {
			return api.Errorf(api.ConfigInvalid, "Invalid value for option %q: a btrfs file system that grows needs at least %d MiB",
				"size", minResize/mebibyte)
		}
		return err
	})
}

func (d *btrfsDriver) DeletePool(ctx context.Context, p Pool) (kept string, err error) {
	if d.isSubvolume(p) {
		return d.removeSubvolumePool(ctx, p)
	}
	if kept, err = d.detach(ctx, p); err != nil {
		return kept, err
	}
	more, err := d.removeSource(ctx, p)
	return joinKept(kept, more), err
}

// detach unmounts the pool. It leaves any other file system at the mount point mounted.
func (d *btrfsDriver) detach(ctx context.Context, p Pool) (kept string, err error) {
	at := d.mountpoint(p)
	for {
		source, mounted, err := mountedAt(at)
		switch {
		case err != nil:
			return "", err
		case !mounted:
			return removeEmptyDir(at)
		}
		if owned, err := d.isMountOf(p, source); err != nil || !owned {
			return fmt.Sprintf("'%s', which does not belong to the pool, is mounted at '%s'", source, at), err
		}
		if _, err := d.run(ctx, "umount", at); err != nil {
			return "", err
		}
	}
}

// isMountOf reports whether the mount at the pool's mount point is the pool, by its marker or else by its source.
func (d *btrfsDriver) isMountOf(p Pool, source string) (bool, error) {
	if m, marked, err := readMarker(d.mountpoint(p)); err != nil || marked {
		return m.belongsTo(p), err
	}
	if !d.isLoop(p) {
		return resolve(source) == resolve(p.Config["source"]), nil
	}
	if owned, err := d.ownsLoop(p); err != nil || !owned {
		return false, err
	}
	device, err := loopDevice(d.loopFile(p))
	return source == device, err
}

// removeSource removes the loop file, or wipes the file system on the device.
func (d *btrfsDriver) removeSource(ctx context.Context, p Pool) (kept string, err error) {
	source := p.Config["source"]
	if d.isLoop(p) {
		return d.removeLoop(ctx, p)
	}
	if !isBlockDevice(source) {
		return fmt.Sprintf("the source '%s' is missing, so its data remain", source), nil
	}
	has, err := d.labelOf(ctx, source)
	switch {
	case err == nil && has == btrfsLabel(p):
		_, err = d.run(ctx, "wipefs", "--all", source)
		return "", err
	case err != nil:
		return "", err
	}
	return fmt.Sprintf("the device '%s' lacks the pool's label", source), nil
}

// removeSubvolumePool removes a pool in an existing btrfs.
func (d *btrfsDriver) removeSubvolumePool(ctx context.Context, p Pool) (kept string, err error) {
	source := p.Config["source"]
	if err := d.removeRoot(ctx, stagingPath(filepath.Dir(source), p)); err != nil {
		return "", err
	}
	m, marked, err := readMarker(source)
	switch {
	case err == nil && marked && m.belongsTo(p) && m.Kept:
		return unclaim(source, p, func() error {
			if err := d.removeVolumes(ctx, source); err != nil {
				return err
			}
			return removeVolumeDirs(source)
		})
	case err == nil && marked && m.belongsTo(p):
		return "", d.removeRoot(ctx, source)
	case err == nil && marked:
		return fmt.Sprintf("'%s' is %s", source, m), nil
	case err != nil && !errors.Is(err, unix.ENOTDIR):
		return "", err
	}
	if _, err := os.Lstat(source); err == nil {
		kept = fmt.Sprintf("'%s' lacks the pool's marker", source)
	}
	return kept, nil
}

// removeRoot removes a pool's subvolume and its volumes. The marker goes last, with the subvolume.
func (d *btrfsDriver) removeRoot(ctx context.Context, path string) error {
	if err := d.removeVolumes(ctx, path); err != nil {
		return err
	}
	return d.removeSubvolume(ctx, path)
}

// removeVolumes removes the volumes of the pool whose root is path.
func (d *btrfsDriver) removeVolumes(ctx context.Context, path string) error {
	for _, dir := range volumeDirs {
		volumes, err := os.ReadDir(filepath.Join(path, dir))
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
		for _, v := range volumes {
			volume := filepath.Join(path, dir, v.Name())
			if !isSubvolumeRoot(volume) {
				continue // plain directories are removed with the pool's subvolume
			}
			if err := d.removeSubvolume(ctx, volume); err != nil {
				return err
			}
		}
	}
	return nil
}

// Sync commits the current transaction. fsync would miss quotas and deleted subvolumes, and syncfs would also wait for
// the dirty data of every container.
func (d *btrfsDriver) Sync(_ context.Context, p Pool) error {
	path := d.root(p)
	if isMissing(path) {
		path = filepath.Dir(path) // the pool's subvolume was deleted
	}
	var s unix.Statfs_t
	if err := unix.Statfs(path, &s); err != nil && !isMissing(path) {
		return fmt.Errorf("statfs %s: %w", path, err)
	}
	if s.Type != unix.BTRFS_SUPER_MAGIC {
		return nil // the pool was unmounted
	}
	dir, err := os.Open(path)
	if err != nil {
		return err
	}
	defer dir.Close()
	if err := commitTransaction(dir); err != nil {
		return fmt.Errorf("commit the btrfs at %s: %w", path, err)
	}
	return nil
}
