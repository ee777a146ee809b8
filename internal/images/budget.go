package images

import (
	"io"

	"golang.org/x/sys/unix"

	"incusd/api"
	"incusd/internal/archive"
	"incusd/internal/durable"
)

const (
	// checkInterval is the number of bytes after which the free space of the database's disk is checked again.
	checkInterval = 1 << 20
	// reservedInodes is the number of inodes that unpacking leaves free on that disk.
	reservedInodes = 1024
	// streamFactor bounds a decompressed tar, and holeFactor the length of its sparse files, as multiples of the limit.
	// Entries that are skipped and holes take no space, but CPU time.
	streamFactor = 4
	holeFactor   = 1024
)

// A budget bounds the space that unpacking one image takes. It is not safe for concurrent use.
type budget struct {
	// limit is in bytes; 0 means none.
	limit, used int64
	// guarded is the destination if that shares its file system with the database, and otherwise empty.
	guarded   string
	unchecked int64
}

// newBudget returns the budget for unpacking into a directory.
func (s *Service) newBudget(into string, limit int64) *budget {
	b := &budget{limit: limit, unchecked: checkInterval}
	var database, destination unix.Stat_t
	if unix.Stat(s.cfg.DatabaseDir, &database) == nil && unix.Stat(into, &destination) == nil && database.Dev == destination.Dev {
		b.guarded = into
	}
	return b
}

// Spend accounts for n bytes that are about to be written.
func (b *budget) Spend(n int64) error {
	if b.limit > 0 && n > b.limit-b.used {
		return b.exceeded()
	}
	b.used += n
	if b.guarded == "" {
		return nil
	}
	if n < checkInterval-b.unchecked {
		b.unchecked += n
		return nil
	}
	b.unchecked = 0
	var disk unix.Statfs_t
	if err := unix.Statfs(b.guarded, &disk); err != nil {
		return err
	}
	reserve := durable.Space{Total: int64(disk.Blocks) * disk.Bsize}.Headroom()
	if int64(disk.Bavail)*disk.Bsize-reserve < n || disk.Files > 0 && disk.Ffree < reservedInodes+checkInterval/archive.EntryCost {
		return api.Errorf(api.DiskFull, "Unable to unpack image, run out of disk space").
			WithHint("the storage pool shares its disk with the database, for which %d MiB stay free; free some space", reserve>>20)
	}
	return nil
}

// AllowSparse checks the total length of the sparse files so far.
func (b *budget) AllowSparse(total int64) error {
	if b.limit > 0 && total/holeFactor > b.limit {
		return b.exceeded()
	}
	return nil
}

func (b *budget) exceeded() error {
	return api.Errorf(api.ProjectLimit, "The unpacked image is larger than the root disk of %d bytes", b.limit).
		WithHint("use a smaller image, or a larger root disk: incus create -d root,size=SIZE")
}

// stream bounds the length of a decompressed tar.
func (b *budget) stream(r io.Reader) io.Reader { return &boundedStream{Reader: r, budget: b} }

type boundedStream struct {
	io.Reader
	budget *budget
	read   int64
}

func (s *boundedStream) Read(p []byte) (int, error) {
	if limit := s.budget.limit; limit > 0 && s.read/streamFactor > limit {
		return 0, s.budget.exceeded()
	}
	n, err := s.Reader.Read(p)
	s.read += int64(n)
	return n, err
}
