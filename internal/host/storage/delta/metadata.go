package delta

import (
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"incusd/internal/host/archive"
)

const (
	maxAttribute = 64 << 10 // XATTR_SIZE_MAX and XATTR_LIST_MAX
	// maxAttributes bounds the extended attributes of one entry, in bytes.
	maxAttributes = 1 << 20
)

// metadata is what a copy preserves of an inode besides its data.
type metadata struct {
	mode, uid, gid uint32
	seconds, nanos int64  // the modification time
	size           int64  // of a regular file
	device         uint64 // of a device node
	target         string // of a symbolic link
	attributes     map[string]string
}

func (m metadata) encode() (b []byte) {
	for _, n := range []uint64{
		uint64(m.mode), uint64(m.uid), uint64(m.gid), uint64(m.seconds), uint64(m.nanos), uint64(m.size), m.device,
		uint64(len(m.attributes)),
	} {
		b = binary.AppendUvarint(b, n)
	}
	for _, name := range slices.Sorted(maps.Keys(m.attributes)) {
		b = appendText(appendText(b, name), m.attributes[name])
	}
	return appendText(b, m.target)
}

// metadata decodes metadata, and returns the bytes that it counts as.
func (d *decoder) metadata() (m metadata, cost int64) {
	m = metadata{
		mode: uint32(d.number(math.MaxUint16)), uid: uint32(d.number(math.MaxUint32)), gid: uint32(d.number(math.MaxUint32)),
		seconds: int64(d.number(math.MaxUint64)), nanos: int64(d.number(999_999_999)), size: int64(d.number(math.MaxInt64)),
		device: d.number(math.MaxUint32), attributes: map[string]string{},
	}
	for n := d.number(maxAttribute); n > 0 && d.err == nil; n-- {
		name, value := d.text(255), d.text(maxAttribute)
		m.attributes[name] = value
		cost += int64(len(name) + len(value))
		if cost > maxAttributes {
			d.fail(errCorrupt)
		}
	}
	m.target = d.text(unix.PathMax)
	return m, archive.EntryCost + cost + int64(len(m.target))
}

// A node is an open file or, if name is set, an entry of an open directory, which is not followed if it is a symbolic link.
type node struct {
	fd   int
	name string
}

func (n node) path() string { return fmt.Sprintf("/proc/self/fd/%d/%s", n.fd, n.name) }

func (n node) listAttributes(buffer []byte) (int, error) {
	if n.name == "" {
		return unix.Flistxattr(n.fd, buffer)
	}
	return unix.Llistxattr(n.path(), buffer)
}

// attributeNames omits the SELinux label, which belongs to the host, and the second name that XFS has for each ACL.
func (n node) attributeNames(buffer []byte) ([]string, error) {
	size, err := n.listAttributes(nil) // most have none, and the kernel would allocate a copy of the buffer
	if err == nil && size > 0 {
		size, err = n.listAttributes(buffer[:maxAttribute])
	}
	if errors.Is(err, unix.ENOTSUP) || err == nil && size == 0 {
		return nil, nil
	} else if err != nil {
		return nil, err
	}
	names := strings.Split(string(buffer[:size-1]), "\x00")
	return slices.DeleteFunc(names, func(name string) bool {
		return name == "security.selinux" || strings.HasPrefix(name, "trusted.SGI_ACL_")
	}), nil
}

// read returns the metadata of a node with the status s.
func (n node) read(s *unix.Stat_t, buffer []byte) (metadata, error) {
	m := metadata{mode: s.Mode, uid: s.Uid, gid: s.Gid, attributes: map[string]string{}}
	m.seconds, m.nanos = s.Mtim.Unix()
	switch s.Mode & unix.S_IFMT {
	case unix.S_IFREG:
		m.size = s.Size
	case unix.S_IFCHR, unix.S_IFBLK:
		m.device = uint64(s.Rdev)
	case unix.S_IFLNK:
		size, err := unix.Readlinkat(n.fd, n.name, buffer[:unix.PathMax])
		if errors.Is(err, unix.EINVAL) {
			return m, unix.ENOENT // it has been replaced
		} else if err != nil {
			return m, err
		}
		m.target = string(buffer[:size])
	}
	names, err := n.attributeNames(buffer)
	if err != nil {
		return m, err
	}
	for _, name := range names {
		var size int
		if n.name == "" {
			size, err = unix.Fgetxattr(n.fd, name, buffer[:maxAttribute])
		} else {
			size, err = unix.Lgetxattr(n.path(), name, buffer[:maxAttribute])
		}
		if err == nil {
			m.attributes[name] = string(buffer[:size])
		} else if !errors.Is(err, unix.ENODATA) { // removed meanwhile
			return m, err
		}
	}
	return m, nil
}

// write gives a node its metadata. The owner comes first, because changing it clears setuid bits and capabilities. A file
// system without extended attributes keeps the node without them.
func (n node) write(m metadata, buffer []byte) error {
	if err := unix.Fchownat(n.fd, n.name, int(m.uid), int(m.gid), unix.AT_SYMLINK_NOFOLLOW|unix.AT_EMPTY_PATH); err != nil {
		return err
	}
	present, err := n.attributeNames(buffer) // a new node may have inherited ACLs
	for _, name := range present {
		if _, keep := m.attributes[name]; !keep && err == nil && !strings.HasPrefix(name, "btrfs.") { // the volume's compression
			err = n.removeAttribute(name)
		}
	}
	for name, value := range m.attributes {
		if err == nil {
			err = n.setAttribute(name, value)
		}
	}
	switch {
	case err != nil:
	case n.name == "":
		err = unix.Fchmod(n.fd, m.mode&0o7777)
	case !isType(m.mode, unix.S_IFLNK): // Patch has just created it with this type
		err = unix.Fchmodat(n.fd, n.name, m.mode&0o7777, 0)
	}
	return err
}

func (n node) removeAttribute(name string) error {
	if n.name == "" {
		return unix.Fremovexattr(n.fd, name)
	}
	return unix.Lremovexattr(n.path(), name)
}

// errAttribute is in the error for an extended attribute that cannot be set.
var errAttribute = errors.New("attribute")

func (n node) setAttribute(name, value string) (err error) {
	if n.name == "" {
		err = unix.Fsetxattr(n.fd, name, []byte(value), 0)
	} else {
		err = unix.Lsetxattr(n.path(), name, []byte(value), 0)
	}
	if err == nil || errors.Is(err, unix.ENOTSUP) || name == archive.SubvolumeAttribute && errors.Is(err, unix.EPERM) {
		return nil
	}
	return fmt.Errorf("%w %s: %w", errAttribute, name, err)
}

// setTimes sets the modification and access time of an entry of a directory.
func setTimes(dir int, name string, m metadata) error {
	t := unix.Timespec{Sec: m.seconds, Nsec: m.nanos}
	return unix.UtimesNanoAt(dir, name, []unix.Timespec{t, t}, unix.AT_SYMLINK_NOFOLLOW)
}
