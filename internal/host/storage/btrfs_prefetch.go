package storage

import (
	"context"
	"io"
	"os"
	"sync/atomic"

	"incusd/internal/base/wait"

	"golang.org/x/sys/unix"
)

// btrfs send reads one file at a time, and a new snapshot has nothing in the page cache. With small files it therefore waits
// for the disk once per file, unless their reads have been started earlier.

const (
	// prefetchLength is how much of each file is prefetched. The kernel reads ahead in the rest.
	prefetchLength = 128 << 10
	// prefetchLead is how many bytes the prefetched data may be ahead of the stream.
	prefetchLead = 64 << 20
	// prefetchDepth bounds the open directories.
	prefetchDepth = 64
)

// A prefetcher starts reading the files of a subvolume, at the pace of the stream that is written through it. It ignores
// errors, which the stream reports.
type prefetcher struct {
	stream   io.Writer
	lead     atomic.Int64
	advanced chan struct{}
}

// sendWhole writes the send stream of a read-only subvolume that has no base.
func sendWhole(ctx context.Context, w io.Writer, subvolume string) error {
	ctx, cancel := context.WithCancel(ctx)
	p, done := &prefetcher{stream: w, advanced: make(chan struct{}, 1)}, make(chan struct{})
	defer func() { cancel(); <-done }()
	go func() {
		defer close(done)
		p.directory(ctx, unix.AT_FDCWD, subvolume, 0)
	}()
	return streamFrom(ctx, p, "btrfs", "send", subvolume)
}

func (p *prefetcher) Write(b []byte) (int, error) {
	p.lead.Add(-int64(len(b)))
	wait.Notify(p.advanced)
	return p.stream.Write(b)
}

// directory visits the entries in the order of their creation, which approximates that of the stream.
func (p *prefetcher) directory(ctx context.Context, parent int, name string, depth int) {
	fd, err := unix.Openat(parent, name, unix.O_DIRECTORY|unix.O_NOFOLLOW|unix.O_NOATIME|unix.O_CLOEXEC, 0)
	if err != nil {
		return
	}
	dir := os.NewFile(uintptr(fd), name)
	defer dir.Close()
	if depth > prefetchDepth || depth > 0 && isSubvolumeRoot(entryPath(fd, ".")) { // a nested subvolume has its own stream
		return
	}
	for err == nil {
		var entries []os.DirEntry
		entries, err = dir.ReadDir(1024)
		for _, e := range entries {
			switch {
			case !p.awaitStream(ctx):
				return
			case e.IsDir():
				p.directory(ctx, fd, e.Name(), depth+1)
			case e.Type().IsRegular():
				p.file(fd, e.Name())
			}
		}
	}
}

// awaitStream blocks while the lead is too large, and reports whether the stream continues.
func (p *prefetcher) awaitStream(ctx context.Context) bool {
	for p.lead.Load() > prefetchLead && ctx.Err() == nil {
		select {
		case <-p.advanced:
		case <-ctx.Done():
		}
	}
	return ctx.Err() == nil
}

func (p *prefetcher) file(dir int, name string) {
	fd, err := unix.Openat(dir, name, unix.O_RDONLY|unix.O_NOFOLLOW|unix.O_NOATIME|unix.O_CLOEXEC, 0)
	if err != nil {
		return
	}
	defer unix.Close(fd)
	var s unix.Stat_t
	if unix.Fstat(fd, &s) == nil && unix.Fadvise(fd, 0, prefetchLength, unix.FADV_WILLNEED) == nil {
		p.lead.Add(min(s.Size, s.Blocks*512))
	}
}
