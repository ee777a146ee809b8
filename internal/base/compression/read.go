// Package compression detects, reads and writes compressed tar streams.
//
// gzip and zstd run in the process, and bzip2 is read there. The other algorithms need their programs.
package compression

import (
	"bufio"
	"bytes"
	"compress/bzip2"
	"context"
	"fmt"
	"io"
	"runtime/debug"
	"strings"

	"github.com/klauspost/compress/zstd"
	"github.com/klauspost/pgzip"

	"incusd/internal/base/allowance"
	"incusd/internal/base/collect"
)

// HeadLength is how many bytes of a file determine its format.
const HeadLength = 262

// A Format is a tar archive with one compression. It is detected from a file's content, never from its name.
type Format struct {
	// Extension is that of a file name, such as ".tar.gz".
	Extension string
	magic     string
	offset    int // of magic
	// window returns how many bytes of history a stream declares in its head. It is nil if the format has a small, fixed window.
	window func(head []byte) uint64
	open   opener
}

// An opener starts a decompressor, which fails if the stream needs a window of more than memory bytes.
type opener func(ctx context.Context, r io.Reader, memory int64) (io.ReadCloser, error)

var formats = []Format{
	{Extension: ".tar.gz", magic: "\x1f\x8b", open: func(_ context.Context, r io.Reader, _ int64) (io.ReadCloser, error) {
		return pgzip.NewReaderN(r, blockSize, 8) // it decompresses ahead of the reader
	}},
	{Extension: ".tar.bz2", magic: "BZ", open: func(_ context.Context, r io.Reader, _ int64) (io.ReadCloser, error) {
		return io.NopCloser(bzip2.NewReader(r)), nil
	}},
	{Extension: ".tar.zst", magic: "\x28\xb5\x2f\xfd", window: zstdWindow, open: openZstd},
	{Extension: ".tar.xz", magic: "\xfd7zXZ", window: xzWindow, open: openXZ("xz")},
	{Extension: ".tar.lzma", magic: "\x5d\x00\x00", window: lzmaWindow, open: openXZ("lzma")},
	{Extension: ".tar", magic: "ustar", offset: 257, open: func(_ context.Context, r io.Reader, _ int64) (io.ReadCloser, error) {
		return io.NopCloser(r), nil
	}},
	{Extension: ".tar.lz4", magic: "\x04\x22\x4d\x18", open: func(ctx context.Context, r io.Reader, _ int64) (io.ReadCloser, error) {
		return Program{"lz4", "lz4"}.Output(ctx, r, "-d", "-c")
	}},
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
//
// Open blocks until payer has the memory for the decompressor.
func (f Format) Open(ctx context.Context, payer allowance.Payer, r *bufio.Reader) (io.ReadCloser, error) {
	head, _ := r.Peek(HeadLength) // the next read reports a failure
	memory := f.memory(head)
	release, err := payer(ctx, memory)
	if err != nil {
		return nil, err
	}
	stream, err := f.open(ctx, r, memory)
	if err != nil {
		release()
		return nil, err
	}
	return charged{stream, release}, nil
}

// A charged stream holds a part of an allowance until it is closed.
type charged struct {
	io.ReadCloser
	release func()
}

func (c charged) Close() error {
	defer c.release()
	return c.ReadCloser.Close()
}

func openXZ(format string) opener {
	return func(ctx context.Context, r io.Reader, memory int64) (io.ReadCloser, error) {
		limit := fmt.Sprintf("--memlimit-decompress=%d", memory)
		return Program{"xz", "xz-utils"}.Output(ctx, r, "--decompress", "--stdout", "--format="+format, limit)
	}
}

func openZstd(_ context.Context, r io.Reader, memory int64) (io.ReadCloser, error) {
	d, err := zstd.NewReader(r, zstd.WithDecoderMaxWindow(uint64(memory)), zstd.WithDecoderConcurrency(1))
	if err != nil {
		return nil, err
	}
	if memory == MaxMemory {
		return &largeWindow{d.IOReadCloser()}, nil
	}
	return d.IOReadCloser(), nil
}

// A largeWindow is a decompressor whose Close frees its memory. At the collector's own pace, the windows of several successive streams
// would be resident together.
type largeWindow struct{ io.ReadCloser }

func (w *largeWindow) Close() error {
	err := w.ReadCloser.Close()
	w.ReadCloser = io.NopCloser(strings.NewReader(""))
	debug.FreeOSMemory()
	return err
}
