package storage

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/moby/sys/mountinfo"

	"incusd/api"
	"incusd/internal/base/durable"
	"incusd/internal/base/durable/reserve"
)

// mountedAt returns the source of the topmost mount at path.
func mountedAt(path string) (source string, mounted bool, err error) {
	all, err := mountinfo.GetMounts(nil)
	resolved := resolve(path)
	for _, m := range all {
		if m.Mountpoint == resolved {
			source, mounted = m.Source, true
		}
	}
	return source, mounted, err
}

// checkNoMounts refuses a directory with a mount at or below it.
func checkNoMounts(path string) error {
	all, err := mountinfo.GetMounts(nil)
	if err != nil {
		return err
	}
	resolved := resolve(path)
	for _, m := range all {
		if isWithin(resolved, m.Mountpoint) {
			return api.Errorf(api.Conflict, "'%s' cannot be removed: '%s' is mounted at '%s'", path, m.Source, m.Mountpoint).
				WithHint("unmount it, then try again")
		}
	}
	return nil
}

// A mountSpec has the arguments of mount. source is a device or a dataset.
type mountSpec struct{ fsType, options, source string }

// mountVolume mounts a volume that is a file system of its own, as on lvm and zfs, unless it is mounted. The mount point
// is the directory that the volume would be on the other drivers.
func (h host) mountVolume(ctx context.Context, p Pool, v Volume, spec mountSpec) (path string, err error) {
	path = v.pathIn(h.mountpoint(p))
	if _, mounted, err := mountedAt(path); err != nil || mounted {
		return path, err
	}
	if err := os.MkdirAll(h.mountpoint(p), 0o711); err != nil {
		return "", err
	}
	if err := os.MkdirAll(path, 0o700); err != nil {
		return "", err
	}
	args := []string{"-t", spec.fsType}
	if spec.options != "" {
		args = append(args, "-o", spec.options)
	}
	_, err = h.run(ctx, "mount", append(args, spec.source, path)...)
	if _, mounted, _ := mountedAt(path); mounted {
		return path, nil // possibly by a concurrent clone of the same volume
	}
	return path, err
}

// fillMounted mounts a new volume while fill populates it.
func (h host) fillMounted(ctx context.Context, p Pool, v Volume, spec mountSpec, fill Filler) error {
	path, err := h.mountVolume(ctx, p, v, spec)
	if err != nil {
		return err
	}
	// umount reports no write errors, and does not flush while another namespace has the mount.
	err = fillAndSync(ctx, path, fill)
	_, umountErr := h.run(context.WithoutCancel(ctx), "umount", path)
	return errors.Join(err, umountErr, removeMountpoint(path))
}

// fillAndSync populates a directory and flushes its file system. Otherwise a power failure could leave a volume with its
// final name and files without their data.
func fillAndSync(ctx context.Context, dir string, fill Filler) error {
	guard := reserve.FromContext(ctx)
	guard.SetTarget(dir)
	defer guard.SetTarget("")
	return durable.WriteFS(dir, func() error { return fill(ctx, dir) })
}

// runMounted runs a shell command while a device is mounted at $0, with args as $1 and so on. The mount is in a private
// namespace, so no other process sees it and it cannot outlive the command.
func (h host) runMounted(ctx context.Context, fsType, device, line string, args ...string) error {
	all := []string{"--mount", "sh", "-c", `mount -t "$1" "$2" "$0" && shift 2 && ` + line, h.dir, fsType, device}
	_, err := h.run(ctx, "unshare", append(all, args...)...)
	return err
}

// unmountVolumes undoes mountVolume.
func (h host) unmountVolumes(ctx context.Context, p Pool, volumes ...Volume) error {
	for _, v := range volumes {
		if err := h.unmount(ctx, v.pathIn(h.mountpoint(p))); err != nil {
			return err
		}
	}
	return nil
}

// unmountAll unmounts all volumes of a pool and removes their mount points. The pool must be present, or the mounts could
// belong to another pool of the same name.
func (h host) unmountAll(ctx context.Context, p Pool) error {
	for _, dir := range volumeDirs {
		path := filepath.Join(h.mountpoint(p), dir)
		entries, err := os.ReadDir(path)
		if errors.Is(err, fs.ErrNotExist) {
			continue
		}
		if err != nil {
			return err
		}
		for _, e := range entries {
			if err := h.unmount(ctx, filepath.Join(path, e.Name())); err != nil {
				return err
			}
		}
		if err := removeMountpoint(path); err != nil {
			return err
		}
	}
	return removeMountpoint(h.mountpoint(p))
}

// unmount removes all mounts at path, and then the mount point.
func (h host) unmount(ctx context.Context, path string) error {
	for {
		_, mounted, err := mountedAt(path)
		if err != nil {
			return err
		}
		if !mounted {
			return removeMountpoint(path)
		}
		if _, err := h.run(ctx, "umount", path); err != nil {
			return err
		}
	}
}

// removeMountpoint removes an unused mount point, unless it contains files.
func removeMountpoint(path string) error {
	_, err := removeEmptyDir(path)
	return err
}
