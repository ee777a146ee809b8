package delta

import (
	"bufio"
	"encoding/binary"
	"errors"
	"io"
	"strings"

	"golang.org/x/sys/unix"

	"incusd/api"
)

// An index and a delta list entries depth-first, each directory's in byte order. Numbers are varints, and strings have a
// length prefix. Each record starts with a tag:
//
//	tag           in an index                        in a delta
//	tagDir        entry, children, tagEnd            name, fresh, metadata, children, tagEnd
//	tagSubvolume  as tagDir                          as tagDir
//	tagFile       entry, blocks, tagEnd              name, fresh, metadata, data and holes, tagEnd
//	tagSpecial    entry                              name, metadata
//	tagLink       entry                              name, path of the first name
//	tagRemove                                        name
//	tagData       block number, hash                 offset, bytes
//	tagHole                                          offset of a block
//
// An entry is a name, a digest and a stamp. The top directory has the empty name. A delta omits whatever is unchanged.
const (
	tagEnd byte = iota
	tagDir
	tagSubvolume
	tagFile
	tagSpecial
	tagLink
	tagRemove
	tagData
	tagHole
)

const (
	blockSize = 16 << 10
	// runSize is the most data that are read or written at once.
	runSize = 256 << 10
	// maxDepth bounds the nesting of directories, each of which stays open.
	maxDepth = 1000
	maxName  = 1023
	maxPath  = maxDepth * 256
)

var errCorrupt = api.Errorf(api.BadRequest, "The file stream is corrupt").WithHint("check that both ends run the same version of incusd")

// An encoder keeps its first error for Flush.
type encoder struct {
	*bufio.Writer
	err error
}

func newEncoder(w io.Writer) *encoder { return &encoder{Writer: bufio.NewWriterSize(w, 32<<10)} }

func (e *encoder) raw(b []byte)    { _, e.err = e.Write(b) }
func (e *encoder) tag(t byte)      { e.err = e.WriteByte(t) }
func (e *encoder) number(n uint64) { e.raw(binary.AppendUvarint(e.AvailableBuffer(), n)) }
func (e *encoder) text(s string)   { e.raw(appendText(e.AvailableBuffer(), s)) }

func (e *encoder) flag(set bool) {
	if set {
		e.tag(1)
	} else {
		e.tag(0)
	}
}

func appendText(b []byte, s string) []byte {
	return append(binary.AppendUvarint(b, uint64(len(s))), s...)
}

// A decoder returns zero values, and so tagEnd, after its first error.
type decoder struct {
	r   *bufio.Reader
	err error
}

func newDecoder(r io.Reader) *decoder { return &decoder{r: bufio.NewReaderSize(r, 32<<10)} }

func (d *decoder) fail(err error) {
	if errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
		err = errCorrupt
	}
	if d.err == nil {
		d.err = err
	}
}

// atEnd reports whether the input is exhausted.
func (d *decoder) atEnd() bool {
	_, err := d.r.Peek(1)
	return err == io.EOF
}

func (d *decoder) raw(b []byte) {
	if d.err == nil {
		_, err := io.ReadFull(d.r, b)
		d.fail(err)
	}
}

func (d *decoder) tag() byte {
	if d.err != nil {
		return tagEnd
	}
	t, err := d.r.ReadByte()
	d.fail(err)
	return t
}

func (d *decoder) number(limit uint64) uint64 {
	if d.err != nil {
		return 0
	}
	n, err := binary.ReadUvarint(d.r)
	d.fail(err)
	if n > limit {
		d.fail(errCorrupt)
	}
	if d.err != nil {
		return 0
	}
	return n
}

func (d *decoder) text(limit uint64) string {
	b := make([]byte, d.number(limit))
	d.raw(b)
	return string(b)
}

// name decodes a single path element.
func (d *decoder) name() string {
	name := d.text(maxName)
	if !isName(name) {
		d.fail(errCorrupt)
	}
	return name
}

func isName(name string) bool {
	return name != "" && name != "." && name != ".." && !strings.ContainsAny(name, "/\x00")
}

func isType(mode, kind uint32) bool { return mode&unix.S_IFMT == kind }
