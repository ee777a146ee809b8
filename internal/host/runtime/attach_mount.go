package runtime

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"os"
	"path"
	"slices"
	"strings"

	"github.com/moby/sys/mountinfo"
	"golang.org/x/sys/unix"
)

// sortByTarget returns mounts sorted by target, so that none hides another.
func sortByTarget(all []Mount) []Mount {
	return slices.SortedStableFunc(slices.Values(all), func(a, b Mount) int { return strings.Compare(a.cleanTarget(), b.cleanTarget()) })
}

// isBelow reports whether p is a mount below another one.
func isBelow(p, above part) bool {
	m, ok := p.(Mount)
	over, isMount := above.(Mount)
	return ok && isMount && strings.HasPrefix(m.cleanTarget(), strings.TrimSuffix(over.cleanTarget(), "/")+"/")
}

// cleanTarget returns the mount's target as a clean path.
func (m Mount) cleanTarget() string { return path.Clean("/" + m.Target) }

// device returns the mount's device name or, for a built-in mount without one, its target.
func (m Mount) device() string { return cmp.Or(m.Device, m.cleanTarget()) }

func (m Mount) addTo(s *Spec) { s.Mounts = append(s.Mounts, m) }

// notMounted is the mount ID of a Mount that was skipped or has failed. It keeps detach away from other mounts at its
// target.
const notMounted = math.MaxUint64

// attach adds a mount to a running container. Missing parent directories of its target are created with the permissions
// of the container's root.
func (m Mount) attach(ctx context.Context, c *live) error {
	c.MountIDs[m.cleanTarget()] = notMounted
	if err := c.save(); err != nil {
		return err
	}
	if err := m.checkSetuid(c.Spec); err != nil {
		return err
	}
	tree, isDir, err := m.ready(ctx, c)
	if m.canSkip(err) {
		return nil
	}
	if err != nil {
		return err
	}
	var found unix.Statx_t
	if err = unix.Statx(tree, "", unix.AT_EMPTY_PATH, unix.STATX_MNT_ID, &found); err == nil {
		c.MountIDs[m.cleanTarget()] = found.Mnt_id
		err = errors.Join(c.save(), c.setDeviceAccess(ctx, m, "allow"))
	}
	if err != nil {
		unix.Close(tree)
		return err
	}
	init, s := c.init, c.Spec
	return onOwnThread(ctx, func() error {
		defer unix.Close(tree)
		if err := init.enterFiles(); err != nil {
			return err
		}
		point, err := s.mountPoint(m.cleanTarget(), isDir)
		if err != nil {
			return err
		}
		defer unix.Close(point)
		return unix.MoveMount(tree, "", point, "", unix.MOVE_MOUNT_F_EMPTY_PATH|unix.MOVE_MOUNT_T_EMPTY_PATH)
	})
}

// ready returns a detached mount for the container, and whether it is a directory.
func (m Mount) ready(ctx context.Context, c *live) (tree int, isDir bool, err error) {
	type found struct {
		tree  int
		isDir bool
	}
	r, s, init := c.runtime, c.Spec, c.init
	done := make(chan found, 1)
	err = onOwnThread(ctx, func() error {
		defer close(done)
		tree, isDir, err := m.open(r, s)
		if err != nil || s.Privileged {
			done <- found{tree, isDir}
			return err
		}
		defer unix.Close(tree)
		locked, err := m.lock(r, s, tree, isDir)
		if err != nil {
			return fmt.Errorf("lock the mount flags: %w", err)
		}
		if m.isIDMapped() {
			if err := m.mapOwners(locked, init.pid); err != nil {
				unix.Close(locked)
				return err
			}
		}
		done <- found{locked, isDir}
		return nil
	})
	if err != nil {
		go func() { // it may still come after the end of ctx, and would keep the source in use
			if late, ok := <-done; ok {
				unix.Close(late.tree)
			}
		}()
		return -1, false, err
	}
	f := <-done
	return f.tree, f.isDir, nil
}

// lock returns a copy of a mount whose flags, such as read-only, no container can change. The kernel locks the flags of
// mounts that propagate to another user namespace, so the mount is passed through one. The calling thread must be
// dedicated; see onOwnThread.
func (m Mount) lock(r *Runtime, s Spec, tree int, isDir bool) (int, error) {
	if err := unix.Unshare(unix.CLONE_NEWNS); err != nil {
		return -1, err
	}
	if err := unix.Mount("", "/", "", unix.MS_REC|unix.MS_PRIVATE, ""); err != nil {
		return -1, err
	}
	point := r.path(s.Name) // only this thread sees what is mounted there
	if !isDir {
		point = r.path(s.Name, "config")
	}
	if err := unix.MoveMount(tree, "", unix.AT_FDCWD, point, unix.MOVE_MOUNT_F_EMPTY_PATH); err != nil {
		return -1, err
	}
	pid, release, err := r.holdNamespaces(s.IDs, unix.CLONE_NEWUSER|unix.CLONE_NEWNS)
	if err != nil {
		return -1, err
	}
	defer release()
	if err := enterMounts(pid); err != nil {
		return -1, err
	}
	return unix.OpenTree(unix.AT_FDCWD, point, m.recursiveFlag()|unix.OPEN_TREE_CLONE|unix.OPEN_TREE_CLOEXEC)
}

// mapOwners idmaps a mount, so that its files have the same owner IDs in the container as on the host.
func (m Mount) mapOwners(tree, pid int) error {
	ids, err := os.Open(fmt.Sprintf("/proc/%d/ns/user", pid))
	if err != nil {
		return err
	}
	defer ids.Close()
	attr := unix.MountAttr{Attr_set: unix.MOUNT_ATTR_IDMAP, Userns_fd: uint64(ids.Fd())}
	if err := unix.MountSetattr(tree, "", m.recursiveFlag()|unix.AT_EMPTY_PATH, &attr); err != nil {
		return fmt.Errorf("apply the container's ID map to the mount: %w", err)
	}
	return nil
}

// mountPoint opens a path in the container that the calling thread has entered, and creates it if it is missing.
func (s Spec) mountPoint(target string, isDir bool) (int, error) {
	point, err := openInside(target)
	if errors.Is(err, unix.ENOENT) {
		if err := s.createMountPoint(target, isDir); err != nil {
			return -1, err
		}
		point, err = openInside(target)
	}
	if err != nil {
		return -1, fmt.Errorf("open %s in the container: %w", target, err)
	}
	var there unix.Stat_t
	if err := unix.Fstat(point, &there); err != nil {
		unix.Close(point)
		return -1, err
	}
	if isDir != (there.Mode&unix.S_IFMT == unix.S_IFDIR) {
		unix.Close(point)
		return -1, fmt.Errorf("%s in the container is a %s, but the mount source is not", target,
			map[bool]string{true: "file", false: "directory"}[isDir])
	}
	return point, nil
}

func openInside(target string) (int, error) {
	return unix.Openat2(unix.AT_FDCWD, target, &unix.OpenHow{Flags: unix.O_PATH | unix.O_CLOEXEC, Resolve: unix.RESOLVE_NO_MAGICLINKS})
}

// createMountPoint creates an empty directory or file as the container's root, which must have permission to do so: a
// host directory that the container may only read stays unchanged.
func (s Spec) createMountPoint(target string, isDir bool) error {
	parent, err := s.mountPoint(path.Dir(target), true)
	if err != nil {
		return err
	}
	defer unix.Close(parent)
	var owner unix.Stat_t
	if err := unix.Fstat(parent, &owner); err != nil {
		return err
	}
	if !s.Privileged {
		if !s.IDs.has(owner.Uid, owner.Gid) {
			return fmt.Errorf("%s does not exist in the container, and the container's root user may not create it", target)
		}
		if err := setFSIDs(s.IDs.root()); err != nil {
			return fmt.Errorf("switch to the container's root user: %w", err)
		}
	}
	if isDir {
		err = unix.Mkdirat(parent, path.Base(target), 0o755)
	} else {
		err = unix.Mknodat(parent, path.Base(target), unix.S_IFREG|0o644, 0)
	}
	if err != nil && !errors.Is(err, unix.EEXIST) {
		return fmt.Errorf("create %s in the container: %w", target, err)
	}
	return nil
}

// setFSIDs sets the file system UID and GID of the calling thread. Its other credentials are unchanged.
func setFSIDs(id int) error {
	if err := errors.Join(unix.Setfsgid(id), unix.Setfsuid(id)); err != nil {
		return err
	}
	header := unix.CapUserHeader{Version: unix.LINUX_CAPABILITY_VERSION_3}
	var capabilities [2]unix.CapUserData
	if err := unix.Capget(&header, &capabilities[0]); err != nil {
		return err
	}
	for i := range capabilities {
		capabilities[i].Effective = capabilities[i].Permitted
	}
	return unix.Capset(&header, &capabilities[0])
}

// detach removes a mount from a running container. Open files on it stay valid. Programs that have files of it open
// keep those. A standard device that the mount has replaced since the start is created.
func (m Mount) detach(ctx context.Context, c *live) error {
	init, id, place := c.init, c.MountIDs[m.cleanTarget()], cmp.Or(c.Places[m.cleanTarget()], m.cleanTarget())
	s, fromStart := c.Spec, id == 0
	if err := c.setDeviceAccess(ctx, m, "deny"); err != nil {
		return err
	}
	err := onOwnThread(ctx, func() error {
		list, err := os.Open(fmt.Sprintf("/proc/%d/mountinfo", init.pid))
		if err != nil {
			return err
		}
		defer list.Close()
		if err := init.enterFiles(); err != nil {
			return err
		}
		for range 100 { // what the container has mounted at the same place goes first
			mounts, err := mountinfo.GetMountsFromReader(io.NewSectionReader(list, 0, math.MaxInt64), nil)
			if err != nil {
				return err
			}
			point := ""
			point, id = findMount(mounts, id, place)
			if point == "" {
				return nil
			}
			if err := unix.Unmount(point, unix.MNT_DETACH|unix.UMOUNT_NOFOLLOW); err != nil {
				return fmt.Errorf("unmount %s in the container: %w", point, err)
			}
			if m.Node != nil {
				s.removeMountPoint(point)
			}
		}
		return fmt.Errorf("the container keeps creating mounts at %s", m.cleanTarget())
	})
	if err != nil {
		return err
	}
	if standard, ok := standardDevice(place); ok && fromStart {
		err = standard.attach(ctx, c)
	}
	delete(c.MountIDs, m.cleanTarget())
	return err
}

// findMount returns the current mount point of a mount, or "", and its ID. Without an ID it takes the first mount at
// place, which is the one that the container started with.
func findMount(mounts []*mountinfo.Info, id uint64, place string) (string, uint64) {
	for _, m := range mounts {
		if uint64(m.ID) == id || id == 0 && m.Mountpoint == place {
			return m.Mountpoint, uint64(m.ID)
		}
	}
	return "", id
}
