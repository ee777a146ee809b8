package format

import (
	"archive/tar"
	"bufio"
	"cmp"
	"context"
	"errors"
	"io"
	"maps"
	"path"
	"path/filepath"

	"incusd/api"
	"incusd/internal/base/allowance"
	"incusd/internal/base/compression"
	"incusd/internal/base/wait"
	"incusd/internal/host/archive"
	"incusd/internal/shared/yamltext"
)

const (
	// maxPadding bounds the bytes after the end of the tar.
	maxPadding = 16 << 20
	// maxSkipped bounds the entries of a stream that belong to no state, and maxPadding also their bytes.
	maxSkipped = 10_000
	// maxName bounds the name of an entry, in bytes.
	maxName = archive.MaxPath + 1024
)

// A Reader reads an archive once, from start to end. It is not safe for concurrent use.
type Reader struct {
	Index *Index
	// Warnings say what Open has ignored.
	Warnings []string

	tar    *tar.Reader
	stream *stream
	// spool is nil if the archive is streamed.
	spool *spool
	// next is the entry that has been read but not consumed.
	next  *tar.Header
	atEnd bool
	// skipped and skippedBytes count the entries that belong to no state.
	skipped      int
	skippedBytes int64
	// documentsRead counts the entries with settings, which are expensive to parse.
	documentsRead int
	// states has all states of a plain archive by their entry, and pending those that have not begun.
	states, pending map[string]State
	// spareLength is what remains of archive.MaxSparse for sparse files beyond the limit of their state.
	spareLength int64
}

// Open reads the settings of an archive. Unless they come first, it reads the whole archive into a file of disk. check, unless
// it is nil, is called with the number of decompressed bytes after each read, and can fail it. payer provides the memory of the
// decompressor. Close must be called after a success.
func Open(ctx context.Context, payer allowance.Payer, from io.Reader, disk SpoolDisk, check func(n int) error) (*Reader, error) {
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
	decompressed, err := f.Open(ctx, payer, in)
	if err != nil {
		return nil, unreadable(err)
	}
	r := &Reader{spool: &spool{disk: disk}, states: map[string]State{}, spareLength: archive.MaxSparse}
	r.stream = &stream{ctx: ctx, ReadCloser: decompressed, check: check, spool: r.spool}
	r.tar = tar.NewReader(r.stream)
	s := &scan{Reader: r, documents: map[string][]byte{}, parts: map[string][]section{}}
	if err := s.run(); err != nil {
		r.Close()
		return nil, r.Explain(err)
	}
	if r.Index.Optimized {
		return r, nil
	}
	for s := range r.Index.Current() + 1 {
		r.states[r.Index.entry(s)] = s
	}
	r.pending = maps.Clone(r.states)
	return r, nil
}

// restart continues with another uncompressed tar, after the end of the first.
func (r *Reader) restart(from io.Reader) {
	_ = r.stream.Close() // it has been read to its end
	r.stream = &stream{ctx: r.stream.ctx, ReadCloser: io.NopCloser(bufio.NewReaderSize(from, 256<<10)), check: r.stream.check}
	r.tar, r.next, r.atEnd = tar.NewReader(r.stream), nil, false
}

// readDocument returns the content of the current entry, or enough of it to tell that it is too large.
func (r *Reader) readDocument() ([]byte, error) {
	const maxDocuments = 8 // there are three, and tar --append repeats one for each edit
	r.documentsRead++
	if r.documentsRead > maxDocuments {
		return nil, invalid("it has more than %d files with settings", maxDocuments).WithHint("%s", repackHint)
	}
	text, err := io.ReadAll(io.LimitReader(r.tar, yamltext.MaxSize+1))
	if err != nil {
		return nil, unreadable(err)
	}
	return text, nil
}

// content returns that of the current entry. It ends with the context also within a hole, where the stream is not read.
func (r *Reader) content() io.Reader { return wait.Reader(r.stream.ctx, r.tar) }

// Close stops the decompression, and deletes the spool. It waits for a pending read of the source.
func (r *Reader) Close() {
	_ = r.stream.Close() // Read has returned every error that matters
	if r.spool != nil {
		r.spool.close()
	}
}

// peek is peekAny after Open. It consumes a ConfigFile, which must agree with the settings in use.
func (r *Reader) peek() (*tar.Header, error) {
	for {
		head, err := r.peekAny()
		if head == nil || head.Name != configEntry || head.Typeflag != tar.TypeReg || !r.Index.hasConfigFile() {
			return head, err
		}
		text, err := r.readDocument()
		if err := cmp.Or(err, r.skip(head)); err != nil {
			return nil, err
		}
		if err := r.Index.checkConfigFile(text); err != nil {
			return nil, err
		}
	}
}

// peekAny returns the next entry with a clean, local name, and keeps returning it until it is consumed. It returns nil at the
// end.
func (r *Reader) peekAny() (*tar.Header, error) {
	if r.next != nil || r.atEnd {
		return r.next, nil
	}
	head, err := r.tar.Next()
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

// skip consumes an entry that belongs to no state.
func (r *Reader) skip(head *tar.Header) error {
	r.next = nil
	r.skipped++
	if head.Name != configEntry {
		r.skippedBytes += min(head.Size, maxPadding+1)
	} else {
		r.skippedBytes += min(head.Size, yamltext.MaxSize)
	}
	if r.skipped > maxSkipped || r.skippedBytes > maxPadding {
		return unexpected(head)
	}
	return nil
}

// peekBetweenStates is peek for the next entry of a state. Like Incus, it ignores all others, unless there are too many.
func (r *Reader) peekBetweenStates() (*tar.Header, error) {
	for {
		head, err := r.peek()
		if head == nil {
			return nil, err
		}
		_, inState := r.states[partOf(head.Name)]
		if head.Name == indexEntry || inState && !isLeading(head) {
			return head, nil
		}
		if err := r.skip(head); err != nil {
			return nil, err
		}
	}
}

// Streams has the entries of an optimized archive after its index, like a tar.Reader.
type Streams struct{ r *Reader }

// Streams returns the entries of an optimized archive.
func (r *Reader) Streams() Streams { return Streams{r} }

// Next begins the next entry. It returns io.EOF at the end.
func (s Streams) Next() (*tar.Header, error) {
	head, err := s.r.peekAny()
	if head == nil {
		return nil, cmp.Or(err, io.EOF)
	}
	s.r.next = nil
	return head, nil
}

func (s Streams) Read(p []byte) (int, error) { return s.r.tar.Read(p) }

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
	part := partOf(head.Name)
	s, ok := r.pending[part]
	if !ok {
		return 0, unexpected(head)
	}
	delete(r.pending, part)
	return s, nil
}

func unexpected(head *tar.Header) error {
	return invalid("the entry %.200q does not match its index, or is out of order", head.Name).WithHint("export it again, or %s", repackHint)
}

// Image returns the disk image of a state. limit is in bytes; 0 means none.
func (r *Reader) Image(s State, limit int64) (size int64, image io.Reader, err error) {
	const rounding = 4 << 20 // a driver may have rounded the size up
	head := r.next
	r.next = nil
	switch {
	case head.Name != r.Index.entry(s) || head.Typeflag != tar.TypeReg && head.Typeflag != tar.TypeGNUSparse:
		return 0, nil, unexpected(head)
	case limit > 0 && head.Size-rounding > limit:
		return 0, nil, tooLarge(limit)
	}
	return head.Size, r.content(), nil
}

// Finish reads the end of the archive, and so verifies its checksum. Until then, all its content is suspect.
func (r *Reader) Finish() error {
	if head, err := r.peekBetweenStates(); err != nil {
		return err
	} else if head != nil {
		return unexpected(head)
	}
	return r.verifyEnd()
}

func (r *Reader) verifyEnd() error {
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
	// spool, unless it is nil, gets a copy of the bytes.
	spool *spool
	// deferred came together with data, and is returned by the next read.
	deferred, err error
}

func (s *stream) Read(p []byte) (n int, err error) {
	if s.deferred == nil {
		s.deferred = s.ctx.Err()
	}
	if s.deferred == nil {
		n, s.deferred = s.ReadCloser.Read(p)
		if s.deferred == nil && s.check != nil {
			s.deferred = s.check(n)
		}
		if s.spool != nil {
			if err := s.spool.write(p[:n]); err != nil {
				n, s.deferred = 0, err
			}
		}
	}
	if n == 0 {
		s.err = s.deferred
	}
	return n, s.err
}
