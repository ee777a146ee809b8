package storage

import (
	"bufio"
	"context"
	"crypto/sha256"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"unsafe"

	"golang.org/x/sys/unix"

	"incusd/internal/base/durable"
	"incusd/internal/host/archive"
	"incusd/internal/host/storage/delta"
	"incusd/internal/host/storage/link"
)

// A btrfs delta has a part for the volume and for each nested subvolume, parents first: a byte of flags, a big-endian 16-bit
// length and the path, and then a send stream unless the part is unchanged. The base of a part is the subvolume at the same path.
const (
	partReadOnly = 1 << iota
	partIncremental
	partUnchanged
)

func (d *btrfsDriver) ConfinesDeltas() bool { return true }

// BaseID is a hash of the paths of the nested subvolumes. A stream applies to any base with the same files and subvolumes.
func (d *btrfsDriver) BaseID(_ context.Context, p Pool, v Volume) (string, error) {
	var header btrfsHeader
	if !isSubvolumeRoot(v.pathIn(d.root(p))) {
		return "", nil
	}
	err := header.add("", v.pathIn(d.root(p)), "/")
	sum := sha256.New()
	for _, s := range header.Subvolumes {
		sum.Write([]byte(s.Path + "\x00"))
	}
	return hex.EncodeToString(sum.Sum(nil)), err
}

// CanSendDelta is false for a plain directory that an administrator has copied into the pool.
func (d *btrfsDriver) CanSendDelta(ctx context.Context, p Pool, base *Volume, baseID string, v Volume) (bool, error) {
	if ok := isSubvolumeRoot(v.pathIn(d.root(p))); !ok || base == nil {
		return ok, nil
	}
	own, err := d.BaseID(ctx, p, *base)
	return own != "" && own == baseID, err
}

// Adopt takes a snapshot, which flushes only this volume, and reports no writeback errors.
func (d *btrfsDriver) Adopt(ctx context.Context, p Pool, work, to Volume, _ bool) error {
	return d.CloneVolume(ctx, p, work, to)
}

// subvolumeInfo is struct btrfs_ioctl_get_subvol_info_args. It reflects the last commit.
type subvolumeInfo struct {
	_                [296]byte
	uuid, parent, _  [16]byte
	changed, created uint64 // transaction IDs; a snapshot inherits the first
	_                [144]byte
}

func infoOf(path string) (info subvolumeInfo, err error) {
	subvolume, err := openDir(path)
	if err != nil {
		return info, err
	}
	defer subvolume.Close()
	const getInfo = 0x81f8943c // BTRFS_IOC_GET_SUBVOL_INFO
	return info, os.NewSyscallError("inspect btrfs subvolume", ioctl(subvolume, getInfo, unsafe.Pointer(&info)))
}

// Unchanged compares transaction IDs. A write in the transaction of the snapshot may have missed it. Adding nested subvolumes
// changes a snapshot, so a volume with any is never unchanged.
//
// A buffered write joins a transaction only when it is written back, and btrfs cannot flush one subvolume without a snapshot.
// A volume that seems unchanged is therefore compared again after syncfs.
func (d *btrfsDriver) Unchanged(_ context.Context, p Pool, v, snapshot Volume) (bool, error) {
	path, snapshotPath := v.pathIn(d.root(p)), snapshot.pathIn(d.root(p))
	if same, err := unchangedAtLastCommit(path, snapshotPath); err != nil || !same {
		return false, err
	}
	if err := durable.SyncFS(path); err != nil {
		return false, err
	}
	return unchangedAtLastCommit(path, snapshotPath)
}

func unchangedAtLastCommit(subvolume, snapshot string) (bool, error) {
	now, err := infoOf(subvolume)
	then, snapshotErr := infoOf(snapshot)
	if err := errors.Join(err, snapshotErr); errors.Is(err, fs.ErrNotExist) {
		return false, nil
	} else if err != nil {
		return false, err
	}
	return then.parent == now.uuid && then.changed == now.changed && then.changed < then.created, nil
}

// equalSnapshots reports whether two subvolumes are unmodified snapshots of one that did not change between them.
func equalSnapshots(a, b string) bool {
	x, errA := infoOf(a)
	y, errB := infoOf(b)
	return errA == nil && errB == nil && x.parent == y.parent && x.parent != [16]byte{} && x.changed == y.changed &&
		x.changed <= min(x.created, y.created)
}

func (d *btrfsDriver) SendDelta(ctx context.Context, p Pool, base *Volume, v, scratch Volume, w io.Writer) error {
	var now, before btrfsHeader
	top, baseTop := v.pathIn(d.root(p)), ""
	if v.Kind == kindTemporary {
		if err := setReadOnly(top); err != nil {
			return err
		}
	}
	err := now.add("", top, "/")
	if base != nil && err == nil {
		baseTop = base.pathIn(d.root(p))
		err = before.add("", baseTop, "/")
	}
	if err != nil {
		return err
	}
	bases := map[string]btrfsSubvolume{}
	for _, s := range before.Subvolumes {
		bases[s.Path] = s
	}
	var copies *os.File
	defer func() { copies.Close() }()
	sendable := func(top string, s btrfsSubvolume) (path string, err error) {
		path = filepath.Join(top, s.Path)
		if s.ReadOnly {
			return path, nil
		}
		if copies == nil {
			if copies, err = d.createScratch(ctx, p, scratch); err != nil {
				return "", err
			}
		}
		return readOnlyCopy(path, copies)
	}
	for _, s := range now.Subvolumes {
		var flags byte
		if s.ReadOnly && s.Path != "/" {
			flags = partReadOnly
		}
		parent, incremental := bases[s.Path]
		if incremental {
			flags |= partIncremental
			if equalSnapshots(filepath.Join(baseTop, s.Path), filepath.Join(top, s.Path)) {
				flags |= partUnchanged
			}
		}
		if _, err := w.Write(append(binary.BigEndian.AppendUint16([]byte{flags}, uint16(len(s.Path))), s.Path...)); err != nil {
			return err
		}
		if flags&partUnchanged != 0 {
			continue
		}
		source, err := sendable(top, s)
		switch {
		case err != nil:
		case incremental:
			var from string
			if from, err = sendable(baseTop, parent); err == nil {
				err = sendIncrement(ctx, w, from, source)
			}
		default:
			err = sendWhole(ctx, w, source)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func (d *btrfsDriver) ReceiveDelta(ctx context.Context, p Pool, base *Volume, work Volume, r io.Reader, limits delta.Limits) error {
	if err := createParentDir(d.root(p), work); err != nil {
		return err
	}
	dir, err := os.Open(filepath.Dir(work.pathIn(d.root(p))))
	if err != nil {
		return err
	}
	defer dir.Close()
	var baseTop *os.File
	if base != nil {
		if baseTop, err = openDir(base.pathIn(d.root(p))); err != nil {
			return err
		}
		defer baseTop.Close()
	}
	var readOnly []string
	in := bufio.NewReaderSize(r, maxCommandSize)
	for first := true; ; first = false {
		flags, path, err := readPart(in)
		if err == io.EOF && !first {
			break
		}
		if err != nil {
			return err
		}
		if first != (path == "/") || flags&partIncremental != 0 && base == nil {
			return link.ErrProtocol
		}
		at := filepath.Join(work.diskName(), path)
		if err := receivePart(ctx, in, flags, baseTop, "."+path, dir, at, limits); err != nil {
			return err
		}
		if flags&partReadOnly != 0 && !first {
			readOnly = append(readOnly, at)
		}
	}
	for _, at := range readOnly { // last, because they may get nested subvolumes
		subvolume, err := openBeneath(dir, at)
		if err != nil {
			return err
		}
		if err := errors.Join(archive.SetSubvolumeReadOnly(int(subvolume.Fd()), true), subvolume.Close()); err != nil {
			return err
		}
	}
	return nil
}

func readPart(r io.Reader) (flags byte, path string, err error) {
	var header [3]byte
	if _, err := io.ReadFull(r, header[:]); err != nil {
		return 0, "", err
	}
	name := make([]byte, binary.BigEndian.Uint16(header[1:]))
	if _, err := io.ReadFull(r, name); err != nil {
		return 0, "", err
	}
	path = string(name)
	if !filepath.IsAbs(path) || filepath.Clean(path) != path || unix.ByteSliceToString(name) != path {
		return 0, "", link.ErrProtocol
	}
	return header[0], path, nil
}

// receivePart creates the subvolume at a path beneath dir from that at basePath beneath baseTop.
func receivePart(
	ctx context.Context, in io.Reader, flags byte, baseTop *os.File, basePath string, dir *os.File, at string, limits delta.Limits,
) (err error) {
	if err := limits.Charge(archive.SubvolumeCost); err != nil {
		return err
	}
	var base *os.File
	var nested []string
	create := func(parent *os.File, name string) error { return archive.CreateSubvolume(int(parent.Fd()), name) }
	if flags&partIncremental != 0 {
		if base, err = openBeneath(baseTop, basePath); err != nil {
			return err
		}
		defer base.Close()
		if nested, err = listNested(base); err != nil {
			return err
		}
		create = func(parent *os.File, name string) error { return createSnapshot(base, parent, name, false) }
	}
	err = editParent(dir, at, func(parent *os.File, name string) error {
		removeStalePlaceholder(int(parent.Fd()), name)
		return create(parent, name)
	})
	if err != nil {
		return err
	}
	subvolume, err := openBeneath(dir, at)
	if err != nil {
		return err
	}
	defer subvolume.Close()
	for _, path := range nested { // a stream knows nothing of their placeholders
		if err := editParent(subvolume, path, removePlaceholder); err != nil {
			return err
		}
	}
	if flags&partUnchanged != 0 {
		return nil
	}
	return applyStream(ctx, in, subvolume, base, limits)
}

func removePlaceholder(parent *os.File, name string) error {
	if err := unix.Unlinkat(int(parent.Fd()), name, unix.AT_REMOVEDIR); !errors.Is(err, unix.ENOENT) {
		return err
	}
	return nil
}

// editParent calls edit with the directory and the name of a path beneath top, and keeps the times of that directory.
func editParent(top *os.File, path string, edit func(parent *os.File, name string) error) error {
	parent, err := openBeneath(top, filepath.Dir(path))
	if err != nil {
		return err
	}
	defer parent.Close()
	var before unix.Stat_t
	if err := unix.Fstat(int(parent.Fd()), &before); err != nil {
		return err
	}
	if err := edit(parent, filepath.Base(path)); err != nil {
		return err
	}
	return unix.UtimesNanoAt(int(parent.Fd()), ".", []unix.Timespec{before.Atim, before.Mtim}, 0)
}
