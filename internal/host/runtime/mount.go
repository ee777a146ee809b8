package runtime

import (
	"errors"
	"fmt"
	"io/fs"
	"syscall"

	"golang.org/x/sys/unix"
)

// canSkip reports whether an error only means that an optional mount is unavailable. Inside a container, the daemon may not
// create device files.
func (m Mount) canSkip(err error) bool {
	return m.Optional && (errors.Is(err, fs.ErrNotExist) || m.Node != nil && errors.Is(err, unix.EPERM))
}

// isIDMapped reports whether the mount needs the container's ID map. A tmpfs is created with the mapped IDs.
func (m Mount) isIDMapped() bool { return m.Mapped && m.Memory == nil }

// open returns a detached mount for the container s, and whether it is a directory.
func (m Mount) open(r *Runtime, s Spec) (tree int, isDir bool, err error) {
	switch {
	case m.Memory != nil:
		tree, err = m.Memory.open(s)
	case m.Node != nil:
		tree, err = m.Node.open(r.nodeFile(s.Name, m), s)
	default:
		tree, err = m.clone()
	}
	if err != nil {
		return -1, false, err
	}
	attr := unix.MountAttr{Attr_set: m.Flags, Propagation: unix.MS_PRIVATE}
	if m.ReadOnly {
		attr.Attr_set |= unix.MOUNT_ATTR_RDONLY
	}
	if m.Flags&unix.MOUNT_ATTR__ATIME != 0 {
		attr.Attr_clr = unix.MOUNT_ATTR__ATIME
	}
	if m.Node != nil { // the state directory may be mounted nodev
		attr.Attr_clr |= unix.MOUNT_ATTR_NODEV
	}
	if m.Follow {
		attr.Propagation = unix.MS_SLAVE
	}
	var kind unix.Stat_t
	if err = unix.MountSetattr(tree, "", m.recursiveFlag()|unix.AT_EMPTY_PATH, &attr); err == nil {
		err = unix.Fstat(tree, &kind)
	}
	if err != nil {
		unix.Close(tree)
		return -1, false, err
	}
	return tree, kind.Mode&unix.S_IFMT == unix.S_IFDIR, nil
}

// clone returns a detached bind mount of the source.
func (m Mount) clone() (int, error) {
	source, err := m.openSource()
	if err != nil {
		return -1, err
	}
	defer unix.Close(source)
	var stat unix.Stat_t
	if err := unix.Fstat(source, &stat); err != nil {
		return -1, err
	}
	if stat.Mode&unix.S_IFMT == unix.S_IFBLK {
		return m.openBlockDevice(source)
	}
	return unix.OpenTree(source, "", m.recursiveFlag()|unix.AT_EMPTY_PATH|unix.OPEN_TREE_CLONE|unix.OPEN_TREE_CLOEXEC)
}

// open returns a new tmpfs that is owned by a user of the container.
func (m MemoryDisk) open(s Spec) (int, error) {
	if m.Public {
		m.Mode = 0o1777
	}
	uid, gid := s.hostIDs(m.UID, m.GID)
	options := map[string]string{"uid": fmt.Sprint(uid), "gid": fmt.Sprint(gid), "mode": fmt.Sprintf("%o", m.Mode)}
	if m.Size != 0 {
		options["size"] = fmt.Sprint(m.Size)
	}
	return newMount("tmpfs", options, 0)
}

// newMount returns a detached mount of a file system. Options without a value are flags.
func newMount(kind string, options map[string]string, attributes int) (int, error) {
	context, err := unix.Fsopen(kind, unix.FSOPEN_CLOEXEC)
	if err != nil {
		return -1, fmt.Errorf("mount %s: %w", kind, err)
	}
	defer unix.Close(context)
	for key, value := range options {
		if value == "" {
			err = unix.FsconfigSetFlag(context, key)
		} else {
			err = unix.FsconfigSetString(context, key, value)
		}
		if err != nil {
			return -1, fmt.Errorf("mount %s with %s=%s: %w", kind, key, value, err)
		}
	}
	if err := unix.FsconfigCreate(context); err != nil {
		return -1, fmt.Errorf("mount %s: %w", kind, err)
	}
	return unix.Fsmount(context, unix.FSMOUNT_CLOEXEC, attributes)
}

// hostIDs returns the host's IDs for a user and a group of the container.
func (s Spec) hostIDs(uid, gid uint32) (int, int) {
	if s.Privileged {
		return int(uid), int(gid)
	}
	users, groups := s.IDs.maps()
	return outside(users, int(uid)), outside(groups, int(gid))
}

// outside returns the host ID of a container ID. An unmapped ID is treated as the container's root.
func outside(all []syscall.SysProcIDMap, id int) int {
	for _, r := range all {
		if id >= r.ContainerID && id-r.ContainerID < r.Size {
			return r.HostID + id - r.ContainerID
		}
	}
	if id == 0 {
		return 0
	}
	return outside(all, 0)
}

// recursiveFlag returns the system call flag that includes the submounts of the source.
func (m Mount) recursiveFlag() uint {
	if m.Recursive {
		return unix.AT_RECURSIVE
	}
	return 0
}
