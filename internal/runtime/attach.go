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

// byPlace returns mounts in the order of their places, so that none hides another one.
func byPlace(all []Mount) []Mount {
	return slices.SortedStableFunc(slices.Values(all), func(a, b Mount) int { return strings.Compare(a.place(), b.place()) })
}

// isBelow reports whether p is a mount below another one.
func isBelow(p, above part) bool {
	m, ok := p.(Mount)
	over, isMount := above.(Mount)
	return ok && isMount && strings.HasPrefix(m.place(), strings.TrimSuffix(over.place(), "/")+"/")
}

// place is the mount's target as a clean path.
func (m Mount) place() string { return path.Clean("/" + m.Target) }

// device is the mount's place for one that every container has, and that no device is for.
func (m Mount) device() string { return cmp.Or(m.Device, m.place()) }

func (m Mount) addTo(s *Spec) { s.Mounts = append(s.Mounts, m) }

// notMounted is the mount ID of a Mount that was skipped or has failed. It keeps detach away from other mounts at its place.
const notMounted = math.MaxUint64

// attach shows a mount in a running container. Missing folders on the way to its target are made, with the rights that the
// container's root has.
func (m Mount) attach(ctx context.Context, c *live) error {
	c.MountIDs[m.place()] = notMounted
	if err := c.save(); err != nil {
		return err
	}
	tree, isFolder, err := m.ready(ctx, c)
	if m.canSkip(err) {
		return nil
	}
	if err != nil {
		return err
	}
	var found unix.Statx_t
	if err = unix.Statx(tree, "", unix.AT_EMPTY_PATH, unix.STATX_MNT_ID, &found); err == nil {
		c.MountIDs[m.place()] = found.Mnt_id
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
		point, err := s.mountPoint(m.place(), isFolder)
		if err != nil {
			return err
		}
		defer unix.Close(point)
		return unix.MoveMount(tree, "", point, "", unix.MOVE_MOUNT_F_EMPTY_PATH|unix.MOVE_MOUNT_T_EMPTY_PATH)
	})
}

// ready returns a mount for the container that is nowhere yet, and whether it is a folder.
func (m Mount) ready(ctx context.Context, c *live) (tree int, isFolder bool, err error) {
	type found struct {
		tree     int
		isFolder bool
	}
	r, s, init := c.runtime, c.Spec, c.init
	done := make(chan found, 1)
	err = onOwnThread(ctx, func() error {
		defer close(done)
		tree, isFolder, err := m.open(r, s)
		if err != nil || s.Privileged {
			done <- found{tree, isFolder}
			return err
		}
		defer unix.Close(tree)
		locked, err := m.lock(r, s, tree, isFolder)
		if err != nil {
			return fmt.Errorf("keep the container from changing how it is mounted: %w", err)
		}
		if m.isIDMapped() {
			if err := m.mapOwners(locked, init.pid); err != nil {
				unix.Close(locked)
				return err
			}
		}
		done <- found{locked, isFolder}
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
	return f.tree, f.isFolder, nil
}

// lock returns a copy of a mount whose flags no container can change, such as that it is read-only. The kernel locks the
// flags of all mounts that another user namespace gets. So the mount is shown to one, and taken from there. The calling
// thread must be its own.
func (m Mount) lock(r *Runtime, s Spec, tree int, isFolder bool) (int, error) {
	if err := unix.Unshare(unix.CLONE_NEWNS); err != nil {
		return -1, err
	}
	if err := unix.Mount("", "/", "", unix.MS_REC|unix.MS_PRIVATE, ""); err != nil {
		return -1, err
	}
	point := r.path(s.Name) // only this thread sees what is mounted there
	if !isFolder {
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
	return unix.OpenTree(unix.AT_FDCWD, point, m.deep()|unix.OPEN_TREE_CLONE|unix.OPEN_TREE_CLOEXEC)
}

// mapOwners lets the files of a mount belong to the IDs in the container that they have on this machine.
func (m Mount) mapOwners(tree, pid int) error {
	ids, err := os.Open(fmt.Sprintf("/proc/%d/ns/user", pid))
	if err != nil {
		return err
	}
	defer ids.Close()
	attr := unix.MountAttr{Attr_set: unix.MOUNT_ATTR_IDMAP, Userns_fd: uint64(ids.Fd())}
	if err := unix.MountSetattr(tree, "", m.deep()|unix.AT_EMPTY_PATH, &attr); err != nil {
		return fmt.Errorf("give the files the owners that they have inside: %w", err)
	}
	return nil
}

// mountPoint opens a path of the container whose files the calling thread has, and makes it if it is missing.
func (s Spec) mountPoint(target string, isFolder bool) (int, error) {
	point, err := openInside(target)
	if errors.Is(err, unix.ENOENT) {
		if err := s.makePoint(target, isFolder); err != nil {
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
	if isFolder != (there.Mode&unix.S_IFMT == unix.S_IFDIR) {
		unix.Close(point)
		return -1, fmt.Errorf("%s in the container is a %s, and what is to be mounted there is not", target, map[bool]string{true: "file", false: "folder"}[isFolder])
	}
	return point, nil
}

func openInside(target string) (int, error) {
	return unix.Openat2(unix.AT_FDCWD, target, &unix.OpenHow{Flags: unix.O_PATH | unix.O_CLOEXEC, Resolve: unix.RESOLVE_NO_MAGICLINKS})
}

// makePoint makes an empty folder or file to mount something on. It belongs to the container's root, which must be allowed
// to make it: a folder of the machine that the container may only read stays as it is.
func (s Spec) makePoint(target string, isFolder bool) error {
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
			return fmt.Errorf("%s is missing in the container, and root of the container may not make it", target)
		}
		if err := actAs(s.IDs.root()); err != nil {
			return fmt.Errorf("act as root of the container: %w", err)
		}
	}
	if isFolder {
		err = unix.Mkdirat(parent, path.Base(target), 0o755)
	} else {
		err = unix.Mknodat(parent, path.Base(target), unix.S_IFREG|0o644, 0)
	}
	if err != nil && !errors.Is(err, unix.EEXIST) {
		return fmt.Errorf("make %s in the container: %w", target, err)
	}
	return nil
}

// actAs lets the files that the calling thread makes belong to a user and group. Its other rights stay.
func actAs(id int) error {
	if err := errors.Join(unix.Setfsgid(id), unix.Setfsuid(id)); err != nil {
		return err
	}
	header := unix.CapUserHeader{Version: unix.LINUX_CAPABILITY_VERSION_3}
	var rights [2]unix.CapUserData
	if err := unix.Capget(&header, &rights[0]); err != nil {
		return err
	}
	for i := range rights {
		rights[i].Effective = rights[i].Permitted
	}
	return unix.Capset(&header, &rights[0])
}

// detach takes a mount out of a running container. Programs that have files of it open keep those. A standard device that
// the mount has replaced since the start is created.
func (m Mount) detach(ctx context.Context, c *live) error {
	init, id, place := c.init, c.MountIDs[m.place()], cmp.Or(c.Places[m.place()], m.place())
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
			if point, id = findMount(mounts, id, place); point == "" {
				return nil
			}
			if err := unix.Unmount(point, unix.MNT_DETACH|unix.UMOUNT_NOFOLLOW); err != nil {
				return fmt.Errorf("unmount %s in the container: %w", point, err)
			}
			if m.Node != nil {
				s.removeMountPoint(point)
			}
		}
		return fmt.Errorf("the container mounts something at %s again and again", m.place())
	})
	if err != nil {
		return err
	}
	if standard, ok := standardDevice(place); ok && fromStart {
		err = standard.attach(ctx, c)
	}
	delete(c.MountIDs, m.place())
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
