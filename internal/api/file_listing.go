package api

import (
	"context"
	"io"
	"slices"
	"sync/atomic"

	"github.com/pkg/sftp"

	"incusd/api"
)

const (
	// MaxListing limits the SFTP messages with the entries of a directory, in bytes. Package sftp keeps all entries in memory, where
	// they take about as much.
	MaxListing = 128 << 20
	// MaxListings limits the concurrent listings of a restricted project.
	MaxListings = 1
)

// A fileSession is an SFTP session with a container or volume.
type fileSession struct {
	*sftp.Client
	replies *limitedReplies
}

// limitedReplies fails after limit bytes, unless that is 0. The client reads it in a goroutine of its own.
type limitedReplies struct {
	io.Reader
	read, limit atomic.Int64
}

func (r *limitedReplies) isExceeded() bool {
	return r.limit.Load() > 0 && r.read.Load() > r.limit.Load()
}

func (r *limitedReplies) Read(p []byte) (int, error) {
	if r.isExceeded() {
		return 0, api.TooLarge
	}
	n, err := r.Reader.Read(p)
	r.read.Add(int64(n))
	return n, err
}

// list returns the sorted names in a directory. The session ends if it has received more than limit bytes.
func (f fileSession) list(ctx context.Context, dir string, limit int64) ([]string, error) {
	f.replies.limit.Store(limit)
	entries, err := f.ReadDirContext(ctx, dir)
	if f.replies.isExceeded() {
		return nil, api.Errorf(api.TooLarge, "The directory has too many entries for one response").
			WithHint("use SFTP, as incus file pull and incus file mount do")
	}
	names := make([]string, len(entries))
	for n, entry := range entries {
		names[n] = entry.Name()
	}
	slices.Sort(names)
	return names, notFound(err)
}
