package storage

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"math"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"

	"incusd/internal/host/archive"
	"incusd/internal/host/storage/delta"
	"incusd/internal/host/storage/link"
)

// The kernel only generates send streams; receiving one is a series of ordinary system calls. A transfer issues them itself,
// because btrfs receive does not fit: it finds a base only by the UUID of an earlier receive, which a snapshot with nested
// subvolumes or from a file delta lacks, cannot bound what it writes, and commits three transactions during a move's downtime.

// The other commands and attributes of fs/btrfs/send.h; see btrfs_stream.go.
const (
	cmdMkfile      = 3
	cmdMkdir       = 4
	cmdMkfifo      = 6
	cmdMksock      = 7
	cmdRename      = 9
	cmdLink        = 10
	cmdUnlink      = 11
	cmdRmdir       = 12
	cmdSetXattr    = 13
	cmdRemoveXattr = 14
	cmdWrite       = 15
	cmdClone       = 16
	cmdTruncate    = 17
	cmdChmod       = 18
	cmdChown       = 19
	cmdUtimes      = 20

	attrSize        = 4
	attrUID         = 6
	attrGID         = 7
	attrCtime       = 9
	attrMtime       = 10
	attrAtime       = 11
	attrXattrName   = 13
	attrXattrData   = 14
	attrFileOffset  = 18
	attrData        = 19
	attrCloneOffset = 23
	attrCloneLength = 24
)

// A streamApplier executes a send stream beneath a subvolume that nothing else modifies. It follows no symbolic link, and opens
// only regular files.
type streamApplier struct {
	delta.Limits
	ctx             context.Context
	subvolume, base *os.File
	uuid            []byte
	attributes      streamAttributes // of the current command
	// held has the attributes of a creation that has not been applied, unless heldKind is 0.
	held     []byte
	heldKind uint16
	// file is the target of the latest write, and dir the directory of the latest path.
	file, dir *os.File
	unwritten int
}

// applyStream consumes exactly one stream. base is nil unless the stream is incremental.
func applyStream(ctx context.Context, r io.Reader, subvolume, base *os.File, limits delta.Limits) error {
	buffer := make([]byte, commandHeaderSize+maxCommandSize)
	header := buffer[:len(btrfsStreamHeader)]
	if _, err := io.ReadFull(r, header); err != nil {
		return err
	}
	if string(header) != btrfsStreamHeader {
		return link.ErrProtocol
	}
	a := &streamApplier{Limits: limits, ctx: ctx, subvolume: subvolume, base: base}
	defer a.forget()
	for ctx.Err() == nil {
		kind, attributes, err := readCommand(r, buffer)
		if err != nil {
			return err
		}
		if err := a.next(kind, attributes); errors.As(err, new(unix.Errno)) {
			return fmt.Errorf("apply btrfs command %d to %.200q: %w", kind, a.attributes[attrPath], err)
		} else if err != nil || kind == cmdEnd {
			return err
		}
	}
	return ctx.Err()
}

// next applies a command. A stream creates each inode under a temporary name and then renames it, which costs as much again. A
// creation is therefore held back, to be applied under its final name.
func (a *streamApplier) next(kind uint16, attributes []byte) error {
	if err := a.attributes.parse(attributes); err != nil {
		return err
	}
	if creation := a.heldKind; creation != 0 {
		from, to := a.attributes[attrPath], a.attributes[attrPathTo]
		a.heldKind = 0
		_ = a.attributes.parse(a.held) // it has been parsed before
		if kind == cmdRename && bytes.Equal(from, a.attributes[attrPath]) {
			a.attributes[attrPath] = to
			if err := a.apply(creation); err != unix.EEXIST {
				return err
			}
			a.attributes[attrPath] = from
		}
		if err := a.apply(creation); err != nil {
			return err
		}
		return a.next(kind, attributes)
	}
	switch {
	case cmdMkfile <= kind && kind <= cmdSymlink:
		a.heldKind = kind
		a.held = append(a.held[:0], attributes...)
	case kind != cmdEnd:
		return a.apply(kind)
	}
	return nil
}

// streamAttributes has the values of a command's attributes, by type.
type streamAttributes [attrCloneLength + 1][]byte

func (s *streamAttributes) parse(b []byte) error {
	for clear(s[:]); len(b) > 0; {
		if len(b) < 4 {
			return link.ErrProtocol
		}
		kind, end := int(binary.LittleEndian.Uint16(b)), 4+int(binary.LittleEndian.Uint16(b[2:]))
		if end > len(b) || kind >= len(s) {
			return link.ErrProtocol
		}
		s[kind], b = b[4:end], b[end:]
	}
	return nil
}

func (a *streamApplier) text(attribute int) string { return string(a.attributes[attribute]) }

func (a *streamApplier) number(attribute int) int64 {
	var b [8]byte
	copy(b[:], a.attributes[attribute])
	return int64(binary.LittleEndian.Uint64(b[:]) & math.MaxInt64)
}

func (a *streamApplier) time(attribute int) unix.Timespec {
	var b [12]byte
	copy(b[:], a.attributes[attribute])
	return unix.Timespec{Sec: int64(binary.LittleEndian.Uint64(b[:])), Nsec: int64(binary.LittleEndian.Uint32(b[8:]))}
}

// forget closes the cached files, whose paths may come to mean others.
func (a *streamApplier) forget() {
	a.file.Close()
	a.dir.Close()
	a.file, a.dir = nil, nil
}

// splitStreamPath returns the directory and the name of a path. The empty path is the subvolume.
func splitStreamPath(path string) (dir, name string, err error) {
	if path != "" && (!filepath.IsLocal(path) || filepath.Clean(path) != path) {
		return "", "", link.ErrProtocol
	}
	return filepath.Dir(path), filepath.Base(path), nil
}

// withParent calls f with the directory and the name of the path in an attribute, beneath top.
func (a *streamApplier) withParent(top *os.File, attribute int, f func(dir int, name string) error) error {
	at, name, err := splitStreamPath(a.text(attribute))
	if err != nil {
		return err
	}
	dir, err := openBeneath(top, at)
	if err != nil {
		return err
	}
	defer dir.Close()
	return f(int(dir.Fd()), name)
}

func (a *streamApplier) apply(kind uint16) error {
	switch kind {
	case cmdSubvol, cmdSnapshot:
		a.uuid = bytes.Clone(a.attributes[attrUUID])
		return nil
	case cmdWrite, cmdClone, cmdTruncate:
		return a.applyToFile(kind)
	}
	at, name, err := splitStreamPath(a.text(attrPath))
	if err != nil {
		return err
	}
	if kind == cmdUtimes && a.dir != nil && a.dir.Name() == a.text(attrPath) { // this follows each new entry
		name = "."
	} else if a.dir == nil || a.dir.Name() != at {
		a.dir.Close()
		if a.dir, err = openBeneath(a.subvolume, at); err != nil {
			return err
		}
	}
	dir := int(a.dir.Fd())
	switch kind {
	case cmdSymlink, cmdLink:
		return a.create(kind, dir, name)
	case cmdMkfile, cmdMkdir, cmdMknod, cmdMkfifo, cmdMksock:
		if err := a.create(kind, dir, name); err != nil {
			return err
		}
		return removeInheritedACLs(dir, name)
	case cmdRename, cmdUnlink, cmdRmdir:
		defer a.forget()
		if kind == cmdRename {
			return a.withParent(a.subvolume, attrPathTo, func(to int, toName string) error {
				removeStalePlaceholder(to, toName)
				return unix.Renameat(dir, name, to, toName)
			})
		}
		if kind == cmdRmdir {
			return removeDirectory(dir, name)
		}
		if err := unix.Unlinkat(dir, name, 0); err != unix.ENOENT { // a base from a plain archive lacks sockets and devices
			return err
		}
		return nil
	}
	return a.setMetadata(kind, dir, name)
}

// removeStalePlaceholder removes an entry if it is a placeholder without a subvolume, as in a snapshot that a container has taken.
// Streams ignore those, but a base has them if it was the source before a switchover.
func removeStalePlaceholder(dir int, name string) {
	var s unix.Stat_t
	if unix.Fstatat(dir, name, &s, unix.AT_SYMLINK_NOFOLLOW) == nil && s.Ino == placeholderInode {
		_ = unix.Unlinkat(dir, name, unix.AT_REMOVEDIR) // the next step fails if it is still there
	}
}

// removeDirectory removes a directory that is empty but for stale placeholders.
func removeDirectory(parent int, name string) error {
	if err := unix.Unlinkat(parent, name, unix.AT_REMOVEDIR); err != unix.ENOTEMPTY {
		return err
	}
	fd, err := unix.Openat(parent, name, unix.O_DIRECTORY|unix.O_NOFOLLOW|unix.O_CLOEXEC, 0)
	if err != nil {
		return err
	}
	dir := os.NewFile(uintptr(fd), name)
	defer dir.Close()
	names, err := dir.Readdirnames(0)
	if err != nil {
		return err
	}
	for _, entry := range names {
		removeStalePlaceholder(fd, entry)
	}
	return unix.Unlinkat(parent, name, unix.AT_REMOVEDIR)
}

func (a *streamApplier) create(kind uint16, dir int, name string) error {
	if err := a.Charge(int64(archive.EntryCost + len(a.attributes[attrPathLink]))); err != nil {
		return err
	}
	switch kind {
	case cmdMkfile:
		fd, err := unix.Openat(dir, name, unix.O_WRONLY|unix.O_CREAT|unix.O_EXCL|unix.O_CLOEXEC, 0o600)
		if err == nil {
			a.file.Close()
			a.file = os.NewFile(uintptr(fd), a.text(attrPath))
			a.unwritten = 0
			a.Announce(fd)
		}
		return err
	case cmdMkdir:
		return unix.Mkdirat(dir, name, 0o700)
	case cmdSymlink:
		return unix.Symlinkat(a.text(attrPathLink), dir, name)
	case cmdLink:
		removeStalePlaceholder(dir, name)
		return a.withParent(a.subvolume, attrPathLink, func(from int, fromName string) error { return unix.Linkat(from, fromName, dir, name, 0) })
	}
	return a.Mknod(dir, name, uint32(a.number(attrMode)), uint64(a.number(attrRdev)))
}

// entryPath names an entry of an open directory for the system calls that take no descriptor.
func entryPath(dir int, name string) string { return fmt.Sprintf("/proc/self/fd/%d/%s", dir, name) }

const accessACL, defaultACL = "system.posix_acl_access", "system.posix_acl_default"

// removeInheritedACLs removes the ACLs that a new inode has got from its directory. The stream sets those that it should have.
func removeInheritedACLs(dir int, name string) error {
	if _, err := unix.Fgetxattr(dir, defaultACL, nil); err == unix.ENODATA || err == unix.ENOTSUP {
		return nil
	}
	for _, acl := range []string{accessACL, defaultACL} {
		if err := unix.Lremovexattr(entryPath(dir, name), acl); err != nil && err != unix.ENODATA {
			return err
		}
	}
	return nil
}

// chown keeps the setuid and setgid bits of an existing file: an incremental stream does not repeat an unchanged mode.
func (a *streamApplier) chown(dir int, name string) error {
	var before unix.Stat_t
	uid, gid := uint32(a.number(attrUID)), uint32(a.number(attrGID))
	if err := unix.Fstatat(dir, name, &before, unix.AT_SYMLINK_NOFOLLOW); err != nil || before.Uid == uid && before.Gid == gid {
		return err
	}
	err := unix.Fchownat(dir, name, int(uid), int(gid), unix.AT_SYMLINK_NOFOLLOW)
	if err != nil || before.Mode&unix.S_IFMT != unix.S_IFREG || before.Mode&(unix.S_ISUID|unix.S_ISGID) == 0 {
		return err
	}
	return unix.Fchmodat(dir, name, before.Mode&0o7777, 0)
}

func (a *streamApplier) setMetadata(kind uint16, dir int, name string) error {
	switch kind {
	case cmdSetXattr:
		err := a.Charge(int64(len(a.attributes[attrXattrName]) + len(a.attributes[attrXattrData])))
		if err != nil || a.text(attrXattrName) == "security.selinux" {
			return err
		}
		return unix.Lsetxattr(entryPath(dir, name), a.text(attrXattrName), a.attributes[attrXattrData], 0)
	case cmdRemoveXattr:
		if err := unix.Lremovexattr(entryPath(dir, name), a.text(attrXattrName)); err != unix.ENODATA { // a write removes capabilities
			return err
		}
		return nil
	case cmdChown:
		return a.chown(dir, name)
	case cmdUtimes:
		return unix.UtimesNanoAt(dir, name, []unix.Timespec{a.time(attrAtime), a.time(attrMtime)}, unix.AT_SYMLINK_NOFOLLOW)
	case cmdChmod:
		var s unix.Stat_t
		if err := unix.Fstatat(dir, name, &s, unix.AT_SYMLINK_NOFOLLOW); err != nil || s.Mode&unix.S_IFMT == unix.S_IFLNK {
			return err
		}
		return unix.Fchmodat(dir, name, uint32(a.number(attrMode))&0o7777, 0)
	}
	return link.ErrProtocol
}

// openRegular opens the regular file at the path in an attribute.
func (a *streamApplier) openRegular(top *os.File, attribute, flags int) (file *os.File, err error) {
	err = a.withParent(top, attribute, func(dir int, name string) error {
		var s unix.Stat_t
		if err := unix.Fstatat(dir, name, &s, unix.AT_SYMLINK_NOFOLLOW); err != nil {
			return err
		}
		if s.Mode&unix.S_IFMT != unix.S_IFREG {
			return link.ErrProtocol
		}
		fd, err := unix.Openat(dir, name, flags|unix.O_NOFOLLOW|unix.O_NOATIME|unix.O_CLOEXEC, 0)
		if err == nil {
			file = os.NewFile(uintptr(fd), a.text(attribute))
		}
		return err
	})
	return file, err
}

func (a *streamApplier) applyToFile(kind uint16) (err error) {
	if a.file == nil || a.file.Name() != string(a.attributes[attrPath]) {
		a.file.Close()
		a.unwritten = 0
		if a.file, err = a.openRegular(a.subvolume, attrPath, unix.O_WRONLY); err != nil {
			return err
		}
		a.Announce(int(a.file.Fd()))
	}
	fd, at := int(a.file.Fd()), a.number(attrFileOffset)
	switch kind {
	case cmdTruncate:
		return unix.Ftruncate(fd, a.number(attrSize))
	case cmdWrite:
		return a.write(fd, a.attributes[attrData], at)
	}
	top := a.base
	if bytes.Equal(a.attributes[attrCloneUUID], a.uuid) || top == nil {
		top = a.subvolume
	}
	source, err := a.openRegular(top, attrClonePath, unix.O_RDONLY)
	if err != nil {
		return err
	}
	defer source.Close()
	return a.CopyRange(a.ctx, int(source.Fd()), a.number(attrCloneOffset), fd, at, a.number(attrCloneLength))
}

// write keeps a hole that an incremental stream has punched, which version 1 of the format expresses as zeros.
func (a *streamApplier) write(fd int, data []byte, at int64) error {
	if a.base != nil && len(data) >= 4096 && isZero(data) {
		var s unix.Stat_t
		if unix.Fstat(fd, &s) == nil && at <= s.Size-int64(len(data)) {
			return unix.Fallocate(fd, unix.FALLOC_FL_PUNCH_HOLE|unix.FALLOC_FL_KEEP_SIZE, at, int64(len(data)))
		}
	}
	return a.WriteAt(fd, data, at, &a.unwritten)
}
