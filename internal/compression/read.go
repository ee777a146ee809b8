// Package compression detects, reads and writes compressed tar streams.
//
// gzip and zstd run in the process, and bzip2 is read there. The other algorithms need their programs.
package compression

import (
	"bufio"
	"bytes"
	"compress/bzip2"
	"context"
	"io"

	"incusd/internal/collect"

	"github.com/klauspost/compress/zstd"
	"github.com/klauspost/pgzip"
)

// HeadLength is how many bytes of a file determine its format.
const HeadLength = 262

// A Format is a tar archive with one compression. It is detected from a file's content, never from its name.
type Format struct {
	// Extension is that of a file name, such as ".tar.gz".
	Extension string
	magic     string
	offset    int // of magic
	open      func(context.Context, io.Reader) (io.ReadCloser, error)
}

// maxXZMemory is twice what the highest preset of xz needs to decompress.
const maxXZMemory = "--memlimit-decompress=128MiB"

var formats = []Format{
	{Extension: ".tar.gz", magic: "\x1f\x8b", open: func(_ context.Context, r io.Reader) (io.ReadCloser, error) {
		return pgzip.NewReaderN(r, blockSize, 8) // it decompresses ahead of the reader
	}},
	{Extension: ".tar.bz2", magic: "BZ", open: func(_ context.Context, r io.Reader) (io.ReadCloser, error) {
		return io.NopCloser(bzip2.NewReader(r)), nil
	}},
	{Extension: ".tar.zst", magic: "\x28\xb5\x2f\xfd", open: openZstd},
	{Extension: ".tar.xz", magic: "\xfd7zXZ", open: Program{"xz", "xz-utils"}.filter("--decompress", "--stdout", "--format=xz", maxXZMemory)},
	{Extension: ".tar.lzma", magic: "\x5d\x00\x00", open: Program{"xz", "xz-utils"}.filter("--decompress", "--stdout", "--format=lzma", maxXZMemory)},
	{Extension: ".tar", magic: "ustar", offset: 257, open: func(_ context.Context, r io.Reader) (io.ReadCloser, error) { return io.NopCloser(r), nil }},
	{Extension: ".tar.lz4", magic: "\x04\x22\x4d\x18", open: Program{"lz4", "lz4"}.filter("-d", "-c")},
}

// Detect returns the format of a file from its first HeadLength bytes.
func Detect(head []byte) (Format, bool) {
	return collect.Find(formats, func(f Format) bool {
		return len(head) >= f.offset && bytes.HasPrefix(head[f.offset:], []byte(f.magic))
	})
}

// IsSquashfs reports whether a file begins like a squashfs, which cannot be read as a stream.
func IsSquashfs(head []byte) bool { return bytes.HasPrefix(head, []byte("hsqs")) }

// Open returns the tar in r. A checksum is verified only when that is read to its end. Its Close must be called; it does
// not close r, and waits for a pending read of r.
func (f Format) Open(ctx context.Context, r *bufio.Reader) (io.ReadCloser, error) {
	return f.open(ctx, r)
}

func openZstd(_ context.Context, r io.Reader) (io.ReadCloser, error) {
	// The window size bounds the memory that a file can make the reader allocate.
	d, err := zstd.NewReader(r, zstd.WithDecoderMaxWindow(128<<20), zstd.WithDecoderConcurrency(1))
	if err != nil {
		return nil, err
	}
	return d.IOReadCloser(), nil
}
