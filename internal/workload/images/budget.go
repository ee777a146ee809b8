package images

import (
	"io"

	"incusd/api"
	"incusd/internal/base/allowance"
	"incusd/internal/base/durable/reserve"
)

const (
	// streamFactor bounds a decompressed tar, and holeFactor the length of its sparse files, as multiples of the limit.
	// Entries that are skipped and holes take no space, but CPU time.
	streamFactor = 4
	holeFactor   = 1024
)

// A budget bounds the space that unpacking one image takes. It is not safe for concurrent use.
type budget struct {
	// limit is in bytes; 0 means none.
	limit, used int64
	guard       *reserve.Guard  // of the pool
	payer       allowance.Payer // for the memory of the decompressors
}

// Spend accounts for n bytes that are about to be written.
func (b *budget) Spend(n int64) error {
	if b.limit > 0 && n > b.limit-b.used {
		return b.exceeded()
	}
	b.used += n
	return b.guard.Spend(n)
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
