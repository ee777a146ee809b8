package durable

import (
	"cmp"
	"context"
	"os"
	"time"

	"golang.org/x/sys/unix"
)

// A write reaches the disk long after its system call has succeeded. The kernel records a failure of that writeback with the
// file and with the file system, and only fsync and syncfs report it: to each descriptor that was open at the time, but to one
// that is opened later only if no other has reported it yet. Closing, renaming, unmounting and taking a snapshot report nothing.

// maxTracked bounds the descriptors that a Writeback keeps for Track.
const maxTracked = 128

// bulkPause is the time between two flushes of WriteBulk.
const bulkPause = 50 * time.Millisecond

// A Writeback reports the writeback errors that a file system has had since WatchWriteback, whatever else syncs it meanwhile.
// Those may be errors of other files. It keeps the file system from being unmounted, and is not safe for concurrent use.
type Writeback struct {
	dir *os.File
	// tracked has the files of Track, unless there were too many.
	tracked    []*os.File
	overflowed bool
}

// WatchWriteback starts to watch the file system of a directory. It must be called before the first write.
func WatchWriteback(dir string) (*Writeback, error) {
	file, err := os.Open(dir)
	if err != nil {
		return nil, err
	}
	return &Writeback{dir: file}, nil
}

// Sync flushes the whole file system.
func (w *Writeback) Sync() error {
	if err := unix.Syncfs(int(w.dir.Fd())); err != nil {
		return &os.PathError{Op: "sync", Path: w.dir.Name(), Err: err}
	}
	return nil
}

// Track adds a file for SyncTracked, which the caller has opened for writing. The caller still closes its descriptor.
func (w *Writeback) Track(fd int) {
	if w.overflowed {
		return
	}
	if len(w.tracked) < maxTracked {
		if duplicate, err := unix.FcntlInt(uintptr(fd), unix.F_DUPFD_CLOEXEC, 0); err == nil {
			w.tracked = append(w.tracked, os.NewFile(uintptr(duplicate), w.dir.Name()))
			return
		}
	}
	w.overflowed = true
	w.closeTracked()
}

// SyncTracked flushes the files of Track, but not their directories. If they are few, it does not wait for the unrelated dirty
// data of the file system, as Sync does.
func (w *Writeback) SyncTracked() error {
	if w.overflowed {
		return w.Sync()
	}
	for _, file := range w.tracked {
		if err := file.Sync(); err != nil {
			_ = w.Sync() // or the next Writeback would report the same error, perhaps long after its cause has gone
			return err
		}
	}
	return nil
}

func (w *Writeback) closeTracked() {
	for _, file := range w.tracked {
		file.Close()
	}
	w.tracked = nil
}

// Close ends the watch without syncing. It may be repeated, and w may be nil.
func (w *Writeback) Close() {
	if w != nil {
		w.closeTracked()
		w.dir.Close()
	}
}

// WriteFS calls write, which writes to the file system of a directory, and then flushes that file system.
func WriteFS(dir string, write func() error) error {
	w, err := WatchWriteback(dir)
	if err != nil {
		return err
	}
	defer w.Close()
	if err := write(); err != nil {
		return err
	}
	return w.Sync()
}

// WriteBulk is WriteFS for much data. It also flushes while write runs, so that the disk works at the same time as the CPUs. The
// context of write ends when such a flush fails.
func WriteBulk(ctx context.Context, dir string, write func(context.Context) error) error {
	w, err := WatchWriteback(dir)
	if err != nil {
		return err
	}
	defer w.Close()
	ctx, stop := context.WithCancel(ctx)
	flushed := make(chan error)
	go func() {
		err := w.syncUntil(ctx.Done())
		stop()
		flushed <- err
	}()
	err = write(ctx)
	stop()
	flushErr := <-flushed
	if err != nil && flushErr == nil {
		return err
	}
	return cmp.Or(flushErr, w.Sync()) // also after a failure, or the next Writeback would report the errors of the remaining data
}

// syncUntil calls Sync repeatedly until done is closed. It returns the first error, which no later Sync would report again.
func (w *Writeback) syncUntil(done <-chan struct{}) error {
	for {
		select {
		case <-done:
			return nil
		case <-time.After(bulkPause):
		}
		if err := w.Sync(); err != nil {
			return err
		}
	}
}
