package delta

import (
	"context"
	"encoding/binary"
	"errors"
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
	// StampMargin exceeds the granularity of change times, within which a second change would go unnoticed.
	StampMargin = time.Second
	// longestWrite exceeds the duration of any one system call that writes.
	longestWrite = 24 * time.Hour
	// writeTimeout bounds the wait for one write, which a program can stall for as long as it likes.
	writeTimeout = 10 * time.Second
)

var errStalled = errors.New("a write to a file does not end")

func stampOf(s *unix.Stat_t) stamp {
	var status [16]byte
	binary.LittleEndian.PutUint64(status[:], uint64(s.Ctim.Nano()))
	binary.LittleEndian.PutUint64(status[8:], uint64(s.Size))
	version := digestOf(status[:])
	return stamp{s.Ino, binary.LittleEndian.Uint64(version[:])}
}

// settledStamp returns the stamp of an inode if any change that begins after asOf will alter it.
func settledStamp(s *unix.Stat_t, asOf time.Time) stamp {
	if !time.Unix(s.Ctim.Unix()).Add(StampMargin).Before(asOf) {
		return stamp{}
	}
	return stampOf(s)
}

// settleFile is settledStamp for an open regular file that is about to be read. It updates s, the file's status.
func settleFile(fd int, s *unix.Stat_t, asOf time.Time) (stamp, error) {
	if settledStamp(s, asOf) == (stamp{}) || awaitWrite(fd, s) != nil {
		return stamp{}, nil
	}
	if err := unix.Fstat(fd, s); err != nil {
		return stamp{}, err
	}
	if unix.SyncFileRange(fd, 0, 0, unix.SYNC_FILE_RANGE_WRITE_AND_WAIT) != nil {
		return stamp{}, nil
	}
	return settledStamp(s, asOf), nil
}

// awaitWrite returns when a write that is in progress to an open file with the status s has ended. A write holds the lock of the
// inode from before it sets the change time until its last byte. The removal of an attribute takes that lock on every file system,
// and only then finds that the name is in no namespace, so it changes nothing.
func awaitWrite(fd int, s *unix.Stat_t) error {
	if !mayBeWritten(s) {
		return nil
	}
	ended := make(chan error, 1)
	go func() { ended <- unix.Fremovexattr(fd, "incusd") }()
	select {
	case <-ended:
		return nil
	case <-time.After(writeTimeout):
		return errStalled
	}
}

func mayBeWritten(s *unix.Stat_t) bool {
	return isType(s.Mode, unix.S_IFREG) && time.Since(time.Unix(s.Ctim.Unix())) < longestWrite
}

// walk calls visit for each entry of a tree that is not a directory, with its open directory and its status.
func walk(ctx context.Context, top string, visit func(dir int, name string, s *unix.Stat_t) error) error {
	d := newDiffer(ctx, Options{})
	d.visit = func(dir int, name, _ string, s *unix.Stat_t, _ entry) error { return visit(dir, name, s) }
	return d.tree(top)
}

// AwaitWrites returns when the writes to a tree that were in progress at the call have ended. A snapshot that is taken afterwards
// has none of them in part, so the time before the call is its Options.AsOf. It reads no file, and fails if a write stalls.
func AwaitWrites(ctx context.Context, top string) error {
	return walk(ctx, top, func(dir int, name string, s *unix.Stat_t) error {
		if !mayBeWritten(s) {
			return nil
		}
		fd, err := archive.OpenRegular(dir, name, unix.O_RDONLY|unix.O_NOATIME, s)
		if err != nil {
			return err
		}
		defer unix.Close(fd)
		return awaitWrite(fd, s)
	})
}

// Restamp gives a new change time to each regular file of a writable snapshot that has changed at or after a time, and alters
// nothing else. It is the zero stamp for a reader with its own index, such as restic: no later snapshot has these change times.
func Restamp(ctx context.Context, top string, since time.Time) error {
	return walk(ctx, top, func(dir int, name string, s *unix.Stat_t) error {
		if !isType(s.Mode, unix.S_IFREG) || time.Unix(s.Ctim.Unix()).Before(since) {
			return nil
		}
		return copyTimes(dir, name, s)
	})
}
