package runtime

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"

	"incusd/api"
)

// A stagedMount is a mount that waits on the host for LXC to bind it into a starting container.
type stagedMount struct {
	Mount
	path  string // on the host
	point string // in the container
	isDir bool
}

// entry returns the mount in the format of /etc/fstab.
func (m stagedMount) entry() string {
	options := "bind"
	if m.Recursive {
		options = "rbind"
	}
	if m.isDir {
		options += ",create=dir"
	} else {
		options += ",create=file"
	}
	if m.ReadOnly {
		options += ",ro"
	}
	escape := strings.NewReplacer(`\`, `\134`, " ", `\040`, "\t", `\011`)
	return escape.Replace(m.path) + " " + escape.Replace(m.point[1:]) + " none " + options + " 0 0"
}

// stagingDir holds the staged mounts of a container. Only the container's root may enter it.
func (r *Runtime) stagingDir(name string) string { return r.lxcDir(name) + ".mounts" }

// stage mounts everything in the staging directory, and returns the mounts in the order in which LXC must bind them.
//
// Staging lets the container's root reach sources in private directories, and makes the kernel lock flags such as
// read-only. IDs are mapped here too: LXC would attach idmapped mounts last, hiding the mounts below them.
func (r *Runtime) stage(s Spec, mounts []Mount) ([]stagedMount, error) {
	dir := r.stagingDir(s.Name)
	if err := os.Mkdir(dir, 0o700); err != nil {
		return nil, err
	}
	userns := 0
	if !s.Privileged {
		if err := s.IDs.check(); err != nil {
			return nil, err
		}
		if slices.ContainsFunc(mounts, Mount.isIDMapped) {
			pid, release, err := r.holdNamespaces(s.IDs, unix.CLONE_NEWUSER)
			if err != nil {
				return nil, fmt.Errorf("create a user namespace: %w", err)
			}
			defer release()
			userns = pid
		}
	}
	var staged []stagedMount
	for i, m := range mounts {
		one := stagedMount{Mount: m, path: filepath.Join(dir, strconv.Itoa(i)), point: m.cleanTarget()}
		if err := one.mount(r, s, userns); err == nil {
			staged = append(staged, one)
		} else if !m.canSkip(err) {
			return nil, fmt.Errorf("mount %s at %s: %w", m.Source, m.Target, err)
		}
	}
	if err := resolveMountPoints(s.Root, staged); err != nil {
		return nil, err
	}
	if s.Application != nil {
		if err := checkMountPoints(s.Root, staged); err != nil {
			return nil, err
		}
	}
	uid, _ := s.hostIDs(0, 0)
	return staged, os.Chown(dir, uid, -1)
}

// mount mounts m at its path. userns is a process with the container's ID map, or 0 if the container has none.
func (m *stagedMount) mount(r *Runtime, s Spec, userns int) error {
	tree, isDir, err := m.open(r, s)
	if err != nil {
		return err
	}
	defer unix.Close(tree)
	if m.isIDMapped() && userns != 0 {
		if err := m.mapOwners(tree, userns); err != nil {
			return err
		}
	}
	m.isDir = isDir
	if isDir {
		err = os.Mkdir(m.path, 0o700)
	} else {
		err = os.WriteFile(m.path, nil, 0o600)
	}
	if err != nil {
		return err
	}
	if err := unix.MoveMount(tree, "", unix.AT_FDCWD, m.path, unix.MOVE_MOUNT_F_EMPTY_PATH); err != nil {
		return err
	}
	if m.Memory != nil && m.Memory.File {
		return m.narrowToFile(s)
	}
	return nil
}

// narrowToFile creates a file in a staged tmpfs, and makes it the source of the mount.
func (m *stagedMount) narrowToFile(s Spec) error {
	m.path = filepath.Join(m.path, "file")
	m.isDir = false
	if err := rewrite(m.path, ""); err != nil {
		return err
	}
	uid, gid := s.hostIDs(m.Memory.UID, m.Memory.GID)
	return os.Chown(m.path, uid, gid)
}

// unstage unmounts the entries of a staging directory and removes it. The container keeps its mounts.
func unstage(dir string) error {
	entries, err := os.ReadDir(dir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	all := []error{err}
	for _, entry := range entries {
		path := filepath.Join(dir, entry.Name())
		if err := unix.Unmount(path, unix.MNT_DETACH|unix.UMOUNT_NOFOLLOW); err != nil && !errors.Is(err, unix.EINVAL) { // EINVAL: not mounted
			all = append(all, fmt.Errorf("unmount %s: %w", path, err))
			continue
		}
		all = append(all, os.Remove(path)) // never recursively: it might still hold a user's files
	}
	return errors.Join(append(all, os.Remove(dir))...)
}

// unstageOrphaned removes the mounts that a daemon has left by crashing during Start. They would keep volumes busy until
// the container's next start. It waits for a Start in progress, and leaves the mounts while LXC may still bind them.
func (r *Runtime) unstageOrphaned(ctx context.Context, name string) {
	dir := r.stagingDir(name)
	if _, err := os.Lstat(dir); err != nil {
		return
	}
	unlock, err := r.locks.LockContext(ctx, name)
	if err != nil {
		return
	}
	defer unlock()
	if state, err := r.State(name); err != nil || state.Status == api.Starting {
		return
	}
	if err := unstage(dir); err != nil {
		r.log.Warn("cannot remove the staged mounts of an interrupted start", "container", name, "err", err)
	}
}

// lacksIDMapping reports whether the container needs an idmapped mount that its root file system does not support. LXC's
// log does not name that cause.
func (r *Runtime) lacksIDMapping(s Spec) bool {
	if s.Privileged {
		return false
	}
	root := Mount{Source: s.Root}
	tree, err := root.clone()
	if err != nil {
		return false
	}
	defer unix.Close(tree)
	pid, release, err := r.holdNamespaces(s.IDs, unix.CLONE_NEWUSER)
	if err != nil {
		return false
	}
	defer release()
	return errors.Is(root.mapOwners(tree, pid), unix.EINVAL)
}
