package archive

import (
	"archive/tar"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"golang.org/x/sys/unix"
)

// An IDMap is the map with which Incus has shifted the owners of files on disk. Its JSON form is that of Incus.
type IDMap []struct {
	Isuid, Isgid           bool
	Hostid, Nsid, Maprange int64
}

// Inside returns the container's ID for a user or group ID of the host. An unmapped ID stays as it is.
func (m IDMap) Inside(id int, isGroup bool) int {
	for _, r := range m {
		if offset := int64(id) - r.Hostid; (isGroup && r.Isgid || !isGroup && r.Isuid) && offset >= 0 && offset < r.Maprange {
			return int(r.Nsid + offset)
		}
	}
	return id
}

// Extended attributes that contain IDs.
const (
	accessACL  = "system.posix_acl_access"
	capability = "security.capability"
)

// Unshift translates the owner of an entry, and the IDs in its ACLs and capabilities.
func (m IDMap) Unshift(head *tar.Header) {
	head.Uid, head.Gid = m.Inside(head.Uid, false), m.Inside(head.Gid, true)
	for key, value := range head.PAXRecords {
		switch key {
		case attribute + accessACL, attribute + inheritACL:
			head.PAXRecords[key] = string(m.unshiftACL([]byte(value)))
		case attribute + capability:
			head.PAXRecords[key] = string(m.unshiftCapability([]byte(value)))
		}
	}
}

// unshiftACL edits an ACL: a version, and for each entry a 16-bit tag, 16 permission bits and an ID.
func (m IDMap) unshiftACL(acl []byte) []byte {
	const user, group = 0x02, 0x08
	for at := 4; at+8 <= len(acl); at += 8 {
		if tag := binary.LittleEndian.Uint16(acl[at:]); tag == user || tag == group {
			m.unshiftID(acl[at+4:], tag == group)
		}
	}
	return acl
}

// unshiftCapability edits a capability. Revision 3 ends with the ID of root; revision 2 is the same for root 0.
func (m IDMap) unshiftCapability(value []byte) []byte {
	const revision, rootID = 3, 20 // offsets
	if len(value) != rootID+4 || value[revision] != 3 || m.unshiftID(value[rootID:], false) != 0 {
		return value
	}
	value[revision] = 2
	return value[:rootID]
}

func (m IDMap) unshiftID(field []byte, isGroup bool) int {
	id := m.Inside(int(binary.LittleEndian.Uint32(field)), isGroup)
	binary.LittleEndian.PutUint32(field, uint32(id))
	return id
}

// UnshiftDir applies Unshift to a directory and everything in it. It follows no links, provided that nobody else writes to
// the directory meanwhile.
func (m IDMap) UnshiftDir(ctx context.Context, dir string) error {
	done := map[inode]bool{}
	return filepath.WalkDir(dir, func(path string, _ fs.DirEntry, err error) error {
		var info unix.Stat_t
		if err := errors.Join(err, ctx.Err(), unix.Lstat(path, &info)); err != nil {
			return err
		}
		if info.Mode&unix.S_IFMT != unix.S_IFDIR && info.Nlink > 1 {
			id := inode{info.Dev, info.Ino}
			if done[id] {
				return nil
			}
			done[id] = true
		}
		if err := m.unshiftFile(path, &info); err != nil {
			return fmt.Errorf("change the owner of %.200q: %w", strings.TrimPrefix(path, dir), err)
		}
		return nil
	})
}

func (m IDMap) unshiftFile(path string, info *unix.Stat_t) error {
	head := &tar.Header{Uid: int(info.Uid), Gid: int(info.Gid), Mode: int64(info.Mode), PAXRecords: map[string]string{}}
	for _, name := range []string{accessACL, inheritACL, capability} {
		value, err := sized(func(to []byte) (int, error) { return unix.Lgetxattr(path, name, to) })
		if err != nil && !errors.Is(err, unix.ENODATA) && !errors.Is(err, unix.ENOTSUP) {
			return err
		}
		if len(value) > 0 {
			head.PAXRecords[attribute+name] = string(value)
		}
	}
	m.Unshift(head)
	if err := os.Lchown(path, head.Uid, head.Gid); err != nil || info.Mode&unix.S_IFMT == unix.S_IFLNK {
		return err
	}
	if info.Mode&(unix.S_ISUID|unix.S_ISGID) != 0 { // chown has cleared them, and the capability
		if err := unix.Chmod(path, mode(head)); err != nil {
			return err
		}
	}
	for key, value := range head.PAXRecords {
		if err := unix.Lsetxattr(path, strings.TrimPrefix(key, attribute), []byte(value), 0); err != nil {
			return err
		}
	}
	return nil
}
