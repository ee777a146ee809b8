package archive

import (
	"os"
	"unsafe"

	"golang.org/x/sys/unix"

	"incusd/internal/base/fsmagic"
)

// SubvolumeAttribute is the extended attribute that stands for a nested btrfs subvolume in a tar, in a stream, and on file
// systems without subvolumes. Its value is "rw" or SubvolumeReadOnly. Other programs unpack it like any attribute, so the
// subvolume also survives a detour through them. Unprivileged containers can neither see nor set it.
const (
	SubvolumeAttribute = "trusted.incusd.subvolume"
	SubvolumeReadOnly  = "ro"
	// SubvolumeCost is the number of bytes that a subvolume counts as.
	SubvolumeCost = 64 << 10
	// PlaceholderInode is the inode number of the empty directory that a btrfs snapshot has in place of a nested subvolume.
	PlaceholderInode = 2
)

// From linux/btrfs.h.
const (
	btrfsSubvolCreate = 0x5000940e
	btrfsGetFlags     = 0x80089419
	btrfsSetFlags     = 0x4008941a
	btrfsReadOnly     = 1 << 1
	btrfsRootInode    = 256
)

func ioctl(fd int, request uintptr, argument unsafe.Pointer) error {
	if _, _, code := unix.Syscall(unix.SYS_IOCTL, uintptr(fd), request, uintptr(argument)); code != 0 {
		return code
	}
	return nil
}

// OnBtrfs reports whether an open file is on btrfs.
func OnBtrfs(fd int) bool {
	var s unix.Statfs_t
	return unix.Fstatfs(fd, &s) == nil && uint32(s.Type) == unix.BTRFS_SUPER_MAGIC
}

// SubvolumeMark returns the value of SubvolumeAttribute for an open directory with this inode number, or "" if it is no
// subvolume.
func SubvolumeMark(fd int, inode uint64) string {
	var flags uint64
	switch {
	case inode != btrfsRootInode || !OnBtrfs(fd) || ioctl(fd, btrfsGetFlags, unsafe.Pointer(&flags)) != nil:
		return ""
	case flags&btrfsReadOnly != 0:
		return SubvolumeReadOnly
	}
	return "rw"
}

// CreateSubvolume creates an empty subvolume in an open directory.
func CreateSubvolume(dir int, name string) error {
	var args struct {
		_    int64
		name [4088]byte
	}
	copy(args.name[:len(args.name)-1], name)
	return os.NewSyscallError("create btrfs subvolume", ioctl(dir, btrfsSubvolCreate, unsafe.Pointer(&args)))
}

// SetSubvolumeReadOnly sets or clears the read-only flag of an open subvolume.
func SetSubvolumeReadOnly(fd int, readOnly bool) error {
	var flags uint64
	if readOnly {
		flags = btrfsReadOnly
	}
	return os.NewSyscallError("set btrfs subvolume flags", ioctl(fd, btrfsSetFlags, unsafe.Pointer(&flags)))
}

// IsZFSControl reports whether an entry of the open top directory of a volume is the one in which ZFS shows its snapshots. It is
// listed if the dataset has snapdir=visible.
func IsZFSControl(top int, name string) bool {
	var s unix.Statfs_t
	return name == ".zfs" && unix.Fstatfs(top, &s) == nil && uint32(s.Type) == fsmagic.ZFS
}
