package compression

import (
	"cmp"
	"context"
	"io"
	"runtime"
	"sync/atomic"

	"github.com/klauspost/compress/zstd"
	"github.com/klauspost/pgzip"
)

const (
	// blockSize is the unit in which gzip streams are compressed in parallel, and decompressed ahead.
	blockSize = 512 << 10
	// maxBlocks bounds the memory of a gzip writer.
	maxBlocks = 8
)

// An Algorithm is a compression with its options.
type Algorithm struct {
	// names are those of its programs.
	names []string
	// level is between fastest and best.
	level, fastest, best int
	// threads is at most the number of CPUs; 0 selects the default.
	threads            int
	extreme, rsyncable bool
	// These say which options the algorithm has.
	hasThreads, hasExtreme, hasRsyncable bool
	// open is the built-in compressor. Without it, program runs with args.
	open    func(w io.Writer, a Algorithm) (io.WriteCloser, error)
	program Program
	args    []string
}

var algorithms = []Algorithm{
	{names: []string{"gzip", "pigz"}, level: 5, fastest: 1, best: 9, hasThreads: true, hasRsyncable: true,
		open: newGzipWriter, program: Program{"gzip", "gzip"}, args: []string{"-n"}},
	{names: []string{"zstd", "pzstd"}, level: 3, fastest: 1, best: 19, hasThreads: true, hasRsyncable: true,
		open: newZstdWriter, program: Program{"zstd", "zstd"}},
	{names: []string{"xz", "pxz"}, level: 6, best: 9, hasThreads: true, hasExtreme: true, program: Program{"xz", "xz-utils"}},
	{names: []string{"lzma"}, level: 6, best: 9, hasExtreme: true, program: Program{"xz", "xz-utils"}, args: []string{"--format=lzma"}},
	{names: []string{"bzip2"}, level: 9, fastest: 1, best: 9, program: Program{"bzip2", "bzip2"}},
	{names: []string{"lz4"}, level: 1, fastest: 1, best: 12, program: Program{"lz4", "lz4"}, args: []string{"-z"}},
	{names: []string{"none"}, open: func(w io.Writer, _ Algorithm) (io.WriteCloser, error) { return uncompressed{w}, nil }},
}

func newGzipWriter(w io.Writer, a Algorithm) (io.WriteCloser, error) {
	z, err := pgzip.NewWriterLevel(w, a.level)
	if err != nil {
		return nil, err
	}
	return z, z.SetConcurrency(blockSize, min(cmp.Or(a.threads, 2*runtime.GOMAXPROCS(0)), maxBlocks))
}

func newZstdWriter(w io.Writer, a Algorithm) (io.WriteCloser, error) {
	threads := cmp.Or(a.threads, runtime.GOMAXPROCS(0))
	return zstd.NewWriter(w, zstd.WithEncoderLevel(zstd.EncoderLevelFromZstd(a.level)), zstd.WithEncoderConcurrency(threads))
}

type uncompressed struct{ io.Writer }

func (uncompressed) Close() error { return nil }

// A Writer compresses a stream. Either Close or Abort must be called; neither closes the writer below.
type Writer struct {
	compressor io.WriteCloser
	sink       *sink
}

// NewWriter returns a Writer that writes to w, possibly from another goroutine.
func (a Algorithm) NewWriter(ctx context.Context, w io.Writer) (_ *Writer, err error) {
	z := &Writer{sink: &sink{w: w}}
	if a.open != nil {
		z.compressor, err = a.open(z.sink, a)
	} else {
		z.compressor, err = a.program.input(ctx, z.sink, a.arguments()...)
	}
	return z, err
}

func (z *Writer) Write(p []byte) (int, error) {
	n, err := z.compressor.Write(p)
	return n, cmp.Or(z.sink.failure(), err)
}

// Close completes the stream.
func (z *Writer) Close() error {
	err := z.compressor.Close()
	return cmp.Or(z.sink.failure(), err)
}

// Abort leaves the stream without its end, so that no reader takes it for complete.
func (z *Writer) Abort() {
	z.sink.err.CompareAndSwap(nil, &io.ErrClosedPipe)
	_ = z.compressor.Close() // its output is discarded
}

// A sink discards everything after an error. The compressor never sees that, so it always shuts down in order.
type sink struct {
	w   io.Writer
	err atomic.Pointer[error]
}

func (s *sink) Write(p []byte) (int, error) {
	if s.err.Load() == nil {
		if _, err := s.w.Write(p); err != nil {
			s.err.CompareAndSwap(nil, &err)
		}
	}
	return len(p), nil
}

func (s *sink) failure() error {
	if err := s.err.Load(); err != nil {
		return *err
	}
	return nil
}
