package images

import (
	"context"
	"errors"
	"io"
	"slices"
	"strconv"
	"strings"

	"github.com/klauspost/compress/gzip"
	"github.com/klauspost/compress/zstd"

	"incusd/api"
)

// A compression is a compression algorithm.
type compression struct {
	// names lists the names of its programs.
	names []string
	// best and usual are levels; the lowest one is 1.
	best, usual int
	open        func(ctx context.Context, to io.Writer, level int) (io.WriteCloser, error)
}

var compressions = []compression{
	{[]string{"gzip", "pigz"}, 9, 6, func(_ context.Context, to io.Writer, level int) (io.WriteCloser, error) {
		return gzip.NewWriterLevel(to, level)
	}},
	{[]string{"zstd", "pzstd"}, 19, 3, func(_ context.Context, to io.Writer, level int) (io.WriteCloser, error) {
		return zstd.NewWriter(to, zstd.WithEncoderLevel(zstd.EncoderLevelFromZstd(level)))
	}},
	{[]string{"xz"}, 9, 6, compressXZ},
	{[]string{"none"}, 0, 0, func(_ context.Context, to io.Writer, _ int) (io.WriteCloser, error) { return uncompressed{to}, nil }},
}

// compress returns a writer that compresses what is written to it. how names a program, perhaps with a level, such as
// "zstd -19". The caller must close it; that does not close the writer below.
func compress(ctx context.Context, how string, to io.Writer) (io.WriteCloser, error) {
	name, options, _ := strings.Cut(strings.TrimSpace(how), " ")
	i := slices.IndexFunc(compressions, func(c compression) bool { return slices.Contains(c.names, name) })
	if i < 0 {
		return nil, api.Errorf(api.BadRequest, "Images cannot be compressed with %q", name).WithHint("choose gzip, zstd, xz or none: --compression, or %s", compressionKey)
	}
	c := compressions[i]
	level := c.usual
	if options = strings.TrimSpace(options); options != "" {
		n, err := strconv.Atoi(strings.TrimPrefix(options, "-"))
		if err != nil || !strings.HasPrefix(options, "-") || n < 1 || n > c.best {
			return nil, api.Errorf(api.BadRequest, "The compression %q has no option %q", name, options).WithHint("gzip and xz have the levels -1 to -9, and zstd -1 to -19")
		}
		level = n
	}
	return c.open(ctx, to, level)
}

type uncompressed struct{ io.Writer }

func (uncompressed) Close() error { return nil }

// compressXZ lets the program xz compress.
func compressXZ(ctx context.Context, to io.Writer, level int) (io.WriteCloser, error) {
	out, in := io.Pipe()
	from, err := program("xz-utils", "xz", "--compress", "--stdout", "-"+strconv.Itoa(level))(ctx, out)
	if err != nil {
		return nil, err
	}
	p := &programWriter{in, make(chan error, 1)}
	go func() {
		_, err := io.Copy(to, from)
		out.CloseWithError(errors.Join(err, errNotTaken)) // whoever still writes would wait for good
		p.ended <- errors.Join(err, from.Close())
	}()
	return p, nil
}

// A programWriter writes to the standard input of a program.
type programWriter struct {
	*io.PipeWriter
	ended chan error
}

// Close waits until the program has written everything.
func (p *programWriter) Close() error {
	p.PipeWriter.Close()
	return <-p.ended
}
