package delta

import (
	"context"
	"encoding/binary"
	"time"

	"golang.org/x/sys/unix"

	"incusd/internal/host/archive"
)

// A stamp changes whenever a file does. The zero stamp matches nothing.
//
// The kernel sets the change time when a write begins, or when a clean page of a mapping is first stored to. The content may keep
// changing after that, so a file gets a stamp only once its writes have ended and its pages are clean.
type stamp struct {
	inode uint64
	// version is a hash of the change time and the size. Earlier releases stored the change time here, and did not wait for
	// writes. Their stamps therefore match no file, and these match none in an earlier release.
	version uint64
}

const (
	// stampMargin exceeds the granularity of change times, within which a second change would go unnoticed.
	stampMargin = time.Second
	// longestWrite exceeds the duration of any one system call that writes.
	longestWrite = 24 * time.Hour
)

func stampOf(s *unix.Stat_t) stamp {
	var status [16]byte
	binary.LittleEndian.PutUint64(status[:], uint64(s.Ctim.Nano()))
	binary.LittleEndian.PutUint64(status[8:], uint64(s.Size))
	version := digestOf(status[:])
	return stamp{s.Ino, binary.LittleEndian.Uint64(version[:])}
}

// settledStamp returns the stamp of an inode if any change that begins later will alter it.
func (d *differ) settledStamp(s *unix.Stat_t) stamp {
	if !d.indexes || !time.Unix(s.Ctim.Unix()).Add(stampMargin).Before(d.asOf) {
		return stamp{}
	}
	return stampOf(s)
}

// settleFile is settledStamp for an open regular file that is about to be read. It updates s, the file's status.
func (d *differ) settleFile(fd int, s *unix.Stat_t) (stamp, error) {
	if d.settledStamp(s) == (stamp{}) {
		return stamp{}, nil
	}
	awaitWrite(fd)
	if err := unix.Fstat(fd, s); err != nil {
		return stamp{}, err
	}
	if unix.SyncFileRange(fd, 0, 0, unix.SYNC_FILE_RANGE_WRITE_AND_WAIT) != nil {
		return stamp{}, nil
	}
	return d.settledStamp(s), nil
}

// awaitWrite returns when a write to an open file that is in progress has ended. A write holds the lock of the inode from before
// it sets the change time until its last byte. The removal of an attribute takes that lock on every file system, and only then
// finds that the name is in no namespace, so it changes nothing.
func awaitWrite(fd int) { _ = unix.Fremovexattr(fd, "incusd") }

// AwaitWrites returns when the writes to a tree that were in progress at the call have ended. A snapshot that is taken afterwards
// has none of them in part, so the time before the call is its Options.AsOf. It reads no file.
func AwaitWrites(ctx context.Context, dir string) error {
	d := newDiffer(ctx, Options{})
	d.awaits = true
	return d.tree(dir)
}

// awaitWriteTo is awaitWrite for an entry of a directory with the status s, which need not be a regular file.
func awaitWriteTo(dir int, name string, s *unix.Stat_t) error {
	if !isType(s.Mode, unix.S_IFREG) || time.Since(time.Unix(s.Ctim.Unix())) > longestWrite {
		return nil
	}
	fd, err := archive.OpenRegular(dir, name, unix.O_RDONLY|unix.O_NOATIME, s)
	if err != nil {
		return err
	}
	awaitWrite(fd)
	return unix.Close(fd)
}
