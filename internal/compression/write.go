package compression

import (
	"cmp"
	"context"
	"io"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"

	"github.com/klauspost/compress/zstd"
	"github.com/klauspost/pgzip"

	"incusd/api"
)

const (
	// blockSize is the unit in which gzip streams are compressed in parallel, and decompressed ahead.
	blockSize = 512 << 10
	// maxBlocks bounds the memory of a gzip writer.
	maxBlocks = 8
)

// An Algorithm is a compression with its level.
type Algorithm struct {
	// names are those of its programs.
	names []string
	// level is between 1 and best.
	level, best int
	// Either open or program is set.
	open    func(w io.Writer, level int) (io.WriteCloser, error)
	program Program
	args    []string
}

var algorithms = []Algorithm{
	{names: []string{"gzip", "pigz"}, level: 5, best: 9, open: func(w io.Writer, level int) (io.WriteCloser, error) {
		z, err := pgzip.NewWriterLevel(w, level)
		if err != nil {
			return nil, err
		}
		return z, z.SetConcurrency(blockSize, min(2*runtime.GOMAXPROCS(0), maxBlocks))
	}},
	{names: []string{"zstd", "pzstd"}, level: 3, best: 19, open: func(w io.Writer, level int) (io.WriteCloser, error) {
		return zstd.NewWriter(w, zstd.WithEncoderLevel(zstd.EncoderLevelFromZstd(level)))
	}},
	{names: []string{"xz", "pxz"}, level: 6, best: 9, program: Program{"xz", "xz-utils"}},
	{names: []string{"lzma"}, level: 6, best: 9, program: Program{"xz", "xz-utils"}, args: []string{"--format=lzma"}},
	{names: []string{"bzip2"}, level: 9, best: 9, program: Program{"bzip2", "bzip2"}},
	{names: []string{"lz4"}, level: 1, best: 9, program: Program{"lz4", "lz4"}},
	{names: []string{"none"}, open: func(w io.Writer, _ int) (io.WriteCloser, error) { return uncompressed{w}, nil }},
}

type uncompressed struct{ io.Writer }

func (uncompressed) Close() error { return nil }

// Parse returns the algorithm for a name with an optional level, such as "zstd -19". It fails with api.BadRequest, or with
// api.DriverUnavailable if the program is not installed.
func Parse(text string) (Algorithm, error) {
	name, option, _ := strings.Cut(strings.TrimSpace(text), " ")
	i := slices.IndexFunc(algorithms, func(a Algorithm) bool { return slices.Contains(a.names, name) })
	if i < 0 {
		return Algorithm{}, api.Errorf(api.BadRequest, "Unsupported compression algorithm %q", name).WithHint("choose gzip, zstd, xz, lzma, bzip2, lz4 or none")
	}
	a := algorithms[i]
	if option = strings.TrimSpace(option); option != "" {
		n, err := strconv.Atoi(strings.TrimPrefix(option, "-"))
		if err != nil || !strings.HasPrefix(option, "-") || n < 1 || n > a.best {
			return a, api.Errorf(api.BadRequest, "The compression %q has no option %q", name, option).WithHint("the only option is a level: -1 to -9, for zstd up to -19")
		}
		a.level = n
	}
	if a.open == nil {
		return a, a.program.Check()
	}
	return a, nil
}

// A Writer compresses a stream. Either Close or Abort must be called; neither closes the writer below.
type Writer struct {
	compressor io.WriteCloser
	sink       *sink
}

// NewWriter returns a Writer that writes to w, possibly from another goroutine.
func (a Algorithm) NewWriter(ctx context.Context, w io.Writer) (_ *Writer, err error) {
	z := &Writer{sink: &sink{w: w}}
	if a.open != nil {
		z.compressor, err = a.open(z.sink, a.level)
	} else {
		z.compressor, err = a.program.input(ctx, z.sink, append([]string{"-z", "-c", "-" + strconv.Itoa(a.level)}, a.args...)...)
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
