package images

import (
	"bufio"
	"bytes"
	"compress/bzip2"
	"compress/gzip"
	"context"
	"errors"
	"fmt"
	"io"
	"os/exec"
	"strings"

	"github.com/klauspost/compress/zstd"

	"incusd/api"
)

// A format is an archive or compression format. It is detected from a file's content, never from its name.
type format struct {
	// extension is that of a file name, such as ".tar.gz".
	extension string
	// magic is at offset in the file.
	magic  string
	offset int
	// open returns the decompressed stream; nil for squashfs, which is not a stream.
	open func(context.Context, io.Reader) (io.ReadCloser, error)
	// why says why the format is refused.
	why string
}

const squashfs = ".squashfs"

// headLength is how many bytes of a file determine its format.
const headLength = 262

var formats = []format{
	{extension: ".tar.gz", magic: "\x1f\x8b", open: func(_ context.Context, r io.Reader) (io.ReadCloser, error) { return gzip.NewReader(r) }},
	{extension: ".tar.bz2", magic: "BZ", open: func(_ context.Context, r io.Reader) (io.ReadCloser, error) {
		return io.NopCloser(bzip2.NewReader(r)), nil
	}},
	{extension: ".tar.zst", magic: "\x28\xb5\x2f\xfd", open: openZstd},
	{extension: ".tar.xz", magic: "\xfd7zXZ", open: program("xz-utils", "xz", "--decompress", "--stdout", "--format=xz")},
	{extension: ".tar.lzma", magic: "\x5d\x00\x00", open: program("xz-utils", "xz", "--decompress", "--stdout", "--format=lzma")},
	{extension: squashfs, magic: "hsqs"},
	{extension: ".tar", magic: "ustar", offset: 257, open: func(_ context.Context, r io.Reader) (io.ReadCloser, error) { return io.NopCloser(r), nil }},
	{extension: ".tar.lz4", magic: "\x04\x22\x4d\x18", open: program("lz4", "lz4", "-d", "-c")},
	{extension: ".qcow2", magic: "QFI", why: "this is a virtual machine disk; this server runs containers only"},
}

func formatOf(head []byte) (*format, error) {
	for i := range formats {
		f := &formats[i]
		if len(head) < f.offset || !bytes.HasPrefix(head[f.offset:], []byte(f.magic)) {
			continue
		}
		if f.why != "" {
			return nil, api.Errorf(api.BadRequest, "Unsupported compression").WithHint("%s", f.why)
		}
		return f, nil
	}
	return nil, api.Errorf(api.BadRequest, "Unsupported compression").
		WithHint("an image is a tar archive, optionally compressed with gzip, bzip2, zstd, xz, lzma or lz4; its root file system may also be a squashfs")
}

func openZstd(_ context.Context, r io.Reader) (io.ReadCloser, error) {
	// The window size bounds the memory that a file can make the reader allocate.
	d, err := zstd.NewReader(r, zstd.WithDecoderMaxWindow(128<<20), zstd.WithDecoderConcurrency(1))
	if err != nil {
		return nil, err
	}
	return d.IOReadCloser(), nil
}

// isSquashfs reports whether a file is a squashfs.
func isSquashfs(file io.ReaderAt) (bool, error) {
	head := make([]byte, headLength)
	n, err := file.ReadAt(head, 0)
	if err != nil && !errors.Is(err, io.EOF) {
		return false, err
	}
	return bytes.HasPrefix(head[:n], []byte("hsqs")), nil
}

// unpacked returns the tar in a file. Its Close must be called; it does not close the file.
func unpacked(ctx context.Context, file io.Reader) (io.ReadCloser, error) {
	in := bufio.NewReaderSize(file, 1<<20)
	head, err := in.Peek(headLength)
	if err != nil && !errors.Is(err, io.EOF) {
		return nil, err
	}
	f, err := formatOf(head)
	if err != nil {
		return nil, err
	}
	if f.open == nil {
		return nil, api.Errorf(api.BadRequest, "Unsupported compression").
			WithHint("a squashfs holds a unified image or a root file system; separate metadata must be a tar archive")
	}
	r, err := f.open(ctx, in)
	if err != nil {
		return nil, damaged(err)
	}
	return r, nil
}

// damaged wraps the error of a reader that could not decode a file.
func damaged(err error) error {
	var known *api.Error
	if errors.As(err, &known) || errors.Is(err, context.Canceled) || errors.Is(err, context.DeadlineExceeded) {
		return err
	}
	return api.Errorf(api.BadRequest, "The image cannot be read: %v", err).WithHint("the file is corrupt or truncated; download it again")
}

// program returns a function that decompresses with an external program from the given Debian package.
func program(debianPackage, name string, args ...string) func(context.Context, io.Reader) (io.ReadCloser, error) {
	return func(ctx context.Context, r io.Reader) (io.ReadCloser, error) {
		if err := installed(name, debianPackage); err != nil {
			return nil, err
		}
		ctx, cancel := context.WithCancel(ctx)
		cmd := exec.CommandContext(ctx, name, args...)
		cmd.Stdin = r
		p := &piped{cmd: cmd, cancel: cancel}
		cmd.Stderr = &p.said
		out, err := cmd.StdoutPipe()
		if err == nil {
			err = cmd.Start()
		}
		if err != nil {
			cancel()
			return nil, err
		}
		p.out = out
		return p, nil
	}
}

// installed fails if a program is missing.
func installed(name, debianPackage string) error {
	if _, err := exec.LookPath(name); err != nil {
		return api.Errorf(api.DriverUnavailable, "The program %q is needed for this image, and is not installed", name).
			WithHint("install it on this server; Debian has it in the package %s", debianPackage)
	}
	return nil
}

// piped is the output of a program. Read fails at the end if the program has failed.
type piped struct {
	cmd    *exec.Cmd
	cancel context.CancelFunc
	out    io.Reader
	said   bytes.Buffer
	// end is what Read returns after the program has ended.
	end error
}

func (p *piped) Read(b []byte) (int, error) {
	if p.end != nil {
		return 0, p.end
	}
	n, err := p.out.Read(b)
	if !errors.Is(err, io.EOF) {
		return n, err
	}
	p.end = io.EOF
	if failure := p.cmd.Wait(); failure != nil {
		p.end = fmt.Errorf("%s: %w: %.500s", p.cmd.Args[0], failure, strings.TrimSpace(p.said.String()))
	}
	return n, p.end
}

// Close ends the program, if the caller has not read everything.
func (p *piped) Close() error {
	p.cancel()
	if p.end == nil {
		p.end = io.ErrClosedPipe
		_ = p.cmd.Wait() // it was ended
	}
	return nil
}
