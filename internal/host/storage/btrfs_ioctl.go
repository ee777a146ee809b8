package storage

import (
	"errors"
	"os"
	"unsafe"

	"golang.org/x/sys/unix"
)

// These calls replace the btrfs tool where it reads every subvolume of the file system, and so slows down with each
// snapshot. They take open directories, which a container cannot redirect. The structures are those of linux/btrfs.h.

const (
	btrfsSnapCreate    = 0x50009417 // BTRFS_IOC_SNAP_CREATE_V2
	btrfsGetFlags      = 0x80089419 // BTRFS_IOC_SUBVOL_GETFLAGS
	btrfsGetRootRefs   = 0xd000943d // BTRFS_IOC_GET_SUBVOL_ROOTREF
	btrfsInoLookupUser = 0xd000943e // BTRFS_IOC_INO_LOOKUP_USER

	btrfsReadOnly = 1 << 1 // BTRFS_SUBVOL_RDONLY
)

func ioctl(file *os.File, request uintptr, argument unsafe.Pointer) error {
	if _, _, code := unix.Syscall(unix.SYS_IOCTL, file.Fd(), request, uintptr(argument)); code != 0 {
		return code
	}
	return nil
}

func openDir(path string) (*os.File, error) {
	return os.OpenFile(path, unix.O_DIRECTORY|unix.O_NOFOLLOW, 0)
}

// openBeneath opens a directory below dir, without following symbolic links or entering mounts.
func openBeneath(dir *os.File, path string) (*os.File, error) {
	fd, err := unix.Openat2(int(dir.Fd()), path, &unix.OpenHow{
		Flags: unix.O_DIRECTORY | unix.O_CLOEXEC, Resolve: unix.RESOLVE_BENEATH | unix.RESOLVE_NO_SYMLINKS | unix.RESOLVE_NO_XDEV,
	})
	if err != nil {
		return nil, &os.PathError{Op: "open", Path: path, Err: err}
	}
	return os.NewFile(uintptr(fd), path), nil
}

// createSnapshot snapshots a subvolume, without its nested ones, as name in the directory parent. It commits.
func createSnapshot(subvolume, parent *os.File, name string, readOnly bool) error {
	args := struct {
		fd       int64
		_, flags uint64
		_        [4]uint64
		name     [4040]byte
	}{fd: int64(subvolume.Fd())}
	if readOnly {
		args.flags = btrfsReadOnly
	}
	copy(args.name[:len(args.name)-1], name)
	if err := ioctl(parent, btrfsSnapCreate, unsafe.Pointer(&args)); err != nil {
		return os.NewSyscallError("create btrfs snapshot", err)
	}
	snapshot, err := openBeneath(parent, name)
	if err != nil {
		return err
	}
	defer snapshot.Close()
	return dropDistributedLimit(snapshot)
}

func isReadOnly(subvolume *os.File) (bool, error) {
	var flags uint64
	err := ioctl(subvolume, btrfsGetFlags, unsafe.Pointer(&flags))
	return flags&btrfsReadOnly != 0, os.NewSyscallError("get btrfs subvolume flags", err)
}

// listNested returns the relative paths of the subvolumes directly within a subvolume.
func listNested(subvolume *os.File) ([]string, error) {
	var refs struct {
		minTree uint64 // the kernel advances it
		found   [255]struct{ tree, dir uint64 }
		count   uint8
		_       [7]byte
	}
	var paths []string
	for {
		err := ioctl(subvolume, btrfsGetRootRefs, unsafe.Pointer(&refs))
		if err != nil && !errors.Is(err, unix.EOVERFLOW) {
			return nil, os.NewSyscallError("list btrfs subvolumes", err)
		}
		for _, ref := range refs.found[:refs.count] {
			lookup := struct {
				dir, tree uint64
				name      [256]byte
				parent    [4080 - 256]byte // ends with a slash
			}{dir: ref.dir, tree: ref.tree}
			switch err := ioctl(subvolume, btrfsInoLookupUser, unsafe.Pointer(&lookup)); {
			case err == nil:
				paths = append(paths, unix.ByteSliceToString(lookup.parent[:])+unix.ByteSliceToString(lookup.name[:]))
			case !errors.Is(err, unix.ENOENT): // it was deleted meanwhile
				return nil, os.NewSyscallError("find btrfs subvolume", err)
			}
		}
		if err == nil {
			return paths, nil
		}
	}
}
