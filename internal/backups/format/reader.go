package format

import (
	"archive/tar"
	"bufio"
	"context"
	"errors"
	"io"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"incusd/api"
	"incusd/internal/compression"
)

const (
	// maxPadding bounds the bytes after the end of the tar.
	maxPadding = 16 << 20
	// maxSkipped bounds the directory entries that belong to no state.
	maxSkipped = 10_000
	// maxName bounds the name of an entry, in bytes.
	maxName = 32 << 10
)

// A Reader reads an archive as a stream. It is not safe for concurrent use.
type Reader struct {
	Index *Index
	// Tar is positioned after the index. It is for the entries of an optimized archive.
	Tar *tar.Reader

	stream *stream
	// next is the entry that has been read but not consumed.
	next    *tar.Header
	atEnd   bool
	skipped int
	// pending has the states that have not begun, by their entry.
	pending map[string]State
}

// Open reads the index of an archive. check, unless it is nil, is called with the number of decompressed bytes after each
// read, and can fail it. Close must be called after a success.
func Open(ctx context.Context, from io.Reader, check func(n int) error) (*Reader, error) {
	in := bufio.NewReaderSize(from, 256<<10)
	head, err := in.Peek(compression.HeadLength)
	if err != nil && !errors.Is(err, io.EOF) {
		return nil, unreadable(err)
	}
	f, ok := compression.Detect(head)
	switch unsupported := api.Errorf(api.BadRequest, "Unsupported compression"); {
	case len(head) == 0:
		return nil, api.Errorf(api.BadRequest, "The backup archive is empty").WithHint("its export or transfer has failed; repeat that")
	case compression.IsSquashfs(head):
		return nil, unsupported.WithHint("a squashfs cannot be read as a stream; export again with --compression gzip")
	case !ok:
		return nil, unsupported.WithHint("a backup is a tar archive, optionally compressed with gzip, zstd, xz, lzma, bzip2 or lz4")
	}
	decompressed, err := f.Open(ctx, in)
	if err != nil {
		return nil, unreadable(err)
	}
	r := &Reader{stream: &stream{ctx: ctx, ReadCloser: decompressed, check: check}, pending: map[string]State{}}
	r.Tar = tar.NewReader(r.stream)
	if err := r.readIndex(); err != nil {
		r.Close()
		return nil, r.Explain(err)
	}
	for s := range r.Index.Current() + 1 {
		if !r.Index.Optimized {
			r.pending[r.Index.entry(s)] = s
		}
	}
	return r, nil
}

func (r *Reader) readIndex() error {
	head, err := r.peekSkipping(".", "backup")
	if err != nil {
		return err
	}
	if head == nil || head.Name != indexEntry || head.Typeflag != tar.TypeReg {
		return api.Errorf(api.BadRequest, "Backup is missing at %q", indexEntry).
			WithHint("that must be the first file of the archive; to import an image, use incus image import")
	}
	r.next = nil
	text, err := io.ReadAll(io.LimitReader(r.Tar, maxIndex+1))
	if err != nil {
		return unreadable(err)
	}
	r.Index, err = parseIndex(text)
	return err
}

// Close stops the decompression. It waits for a pending read of the source.
func (r *Reader) Close() { _ = r.stream.Close() } // Read has returned every error that matters

// peek returns the next entry with a clean, local name, and keeps returning it until it is consumed. It returns nil at the end.
func (r *Reader) peek() (*tar.Header, error) {
	if r.next != nil || r.atEnd {
		return r.next, nil
	}
	head, err := r.Tar.Next()
	switch {
	case errors.Is(err, io.EOF) && r.stream.err == nil: // archive/tar does not insist on the end marker
		r.atEnd = true
		return nil, nil
	case err != nil:
		return nil, unreadable(err)
	case len(head.Name) > maxName:
		return nil, invalid("the name %.100q is too long", head.Name)
	case !filepath.IsLocal(head.Name):
		return nil, escapes(head.Name)
	}
	head.Name, r.next = path.Clean(head.Name), head
	return head, nil
}

func escapes(name string) error {
	return invalid("the entry %.200q leads outside the volume", name).WithHint("do not use this archive: it may be malicious")
}

// peekSkipping is peek for the first entry that is not one of some directories.
func (r *Reader) peekSkipping(dirs ...string) (*tar.Header, error) {
	for {
		head, err := r.peek()
		if head == nil || head.Typeflag != tar.TypeDir || !slices.Contains(dirs, head.Name) {
			return head, err
		}
		if r.next, r.skipped = nil, r.skipped+1; r.skipped > maxSkipped {
			return nil, unexpected(head)
		}
	}
}

func (r *Reader) peekBetweenStates() (*tar.Header, error) {
	return r.peekSkipping("backup", "backup/snapshots", "backup/volume-snapshots")
}

// Remaining returns the number of states that Next has yet to return. It is 0 for an optimized archive.
func (r *Reader) Remaining() int { return len(r.pending) }

// Next returns the state that begins here, which Unpack or Image must then read. The states may come in any order.
func (r *Reader) Next() (State, error) {
	head, err := r.peekBetweenStates()
	if err != nil {
		return 0, err
	}
	if head == nil {
		first := r.Index.Current()
		for _, s := range r.pending {
			first = min(first, s)
		}
		return 0, invalid("it lacks %s", r.Index.entry(first))
	}
	parts := strings.SplitN(head.Name, "/", 4)
	for n := range min(len(parts), 3) {
		name := path.Join(parts[:n+1]...)
		if s, ok := r.pending[name]; ok {
			delete(r.pending, name)
			return s, nil
		}
	}
	return 0, unexpected(head)
}

func unexpected(head *tar.Header) error {
	return invalid("the entry %.200q does not match its index", head.Name)
}

// Image returns the disk image of a state. limit is in bytes; 0 means none.
func (r *Reader) Image(s State, limit int64) (size int64, image io.Reader, err error) {
	const rounding = 4 << 20 // a driver may have rounded the size up
	head := r.next
	switch r.next = nil; {
	case head.Name != r.Index.entry(s) || head.Typeflag != tar.TypeReg && head.Typeflag != tar.TypeGNUSparse:
		return 0, nil, unexpected(head)
	case limit > 0 && head.Size-rounding > limit:
		return 0, nil, tooLarge(limit)
	}
	return head.Size, r.Tar, nil
}

// Finish reads the end of the archive, and so verifies its checksum. Until then, all its content is suspect.
func (r *Reader) Finish() error {
	if head, err := r.peekBetweenStates(); err != nil {
		return err
	} else if head != nil {
		return unexpected(head)
	}
	switch _, err := io.CopyN(io.Discard, r.stream, maxPadding); {
	case err == nil:
		return invalid("it has data after its end")
	case !errors.Is(err, io.EOF):
		return unreadable(err)
	}
	return nil
}

// Explain returns the cause of a failed import: an error of the stream if there was one, and otherwise err.
func (r *Reader) Explain(err error) error {
	if cause := r.stream.err; err != nil && cause != nil && !(errors.Is(cause, io.EOF) && r.atEnd) {
		return unreadable(cause)
	}
	return err
}

func unreadable(err error) error {
	switch {
	case errors.As(err, new(*api.Error)), errors.Is(err, context.Canceled), errors.Is(err, context.DeadlineExceeded):
		return err
	case errors.Is(err, io.EOF), errors.Is(err, io.ErrUnexpectedEOF):
		return api.Errorf(api.BadRequest, "The backup archive is truncated").WithHint("its export or transfer was interrupted; repeat that")
	}
	return api.Errorf(api.BadRequest, "The backup archive is corrupt or truncated: %v", err).WithHint("export or transfer it again")
}

// A stream is the decompressed archive. It records the error that it has returned, including io.EOF.
type stream struct {
	io.ReadCloser
	ctx   context.Context
	check func(n int) error
	// deferred came together with data, and is returned by the next read.
	deferred, err error
}

func (s *stream) Read(p []byte) (n int, err error) {
	if s.deferred == nil {
		s.deferred = s.ctx.Err()
	}
	if s.deferred == nil {
		if n, s.deferred = s.ReadCloser.Read(p); s.deferred == nil && s.check != nil {
			s.deferred = s.check(n)
		}
	}
	if n == 0 {
		s.err = s.deferred
	}
	return n, s.err
}
