package archive

import (
	"archive/tar"
	"bufio"
	"context"
	"encoding/gob"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
)

// An item is one message of the stream between Send and Receive. The stream ends with one of the kind whole. A truncated
// stream is therefore never taken for a complete one.
type item struct {
	Kind kind
	// Head describes the entry that begins.
	Head *tar.Header
	// Data are a piece of the current file, and At is its offset. The gaps between pieces are holes.
	Data []byte
	At   int64
	// Why is the sender's error.
	Why string
}

type kind uint8

const (
	entry  kind = iota + 1 // Head; of a regular file, the items until length follow
	piece                  // Data and At
	length                 // At is the length of the file, which is complete
	whole                  // everything was sent
	failed                 // Why
)

// Receive unpacks a stream of Send into an empty directory.
func Receive(ctx context.Context, from io.Reader, dir string) error {
	tree, err := OpenTree(dir)
	if err != nil {
		return err
	}
	defer tree.Close()
	r := &receiver{from: gob.NewDecoder(bufio.NewReaderSize(from, 1<<20))}
	for ctx.Err() == nil {
		if err := r.next(); err != nil {
			return err
		}
		switch r.Kind {
		case entry:
			if err := r.add(tree); err != nil {
				return err
			}
		case whole:
			return tree.Finish()
		default:
			return errOrder
		}
	}
	return ctx.Err()
}

// ErrInterrupted reports a stream that ends prematurely.
var ErrInterrupted = errors.New("the file stream was interrupted")

var errOrder = errors.New("unexpected entry order in the file stream")

type receiver struct {
	item
	from *gob.Decoder
}

func (r *receiver) next() error {
	r.item = item{Data: r.Data[:0]}
	err := r.from.Decode(&r.item)
	switch {
	case errors.Is(err, io.EOF), errors.Is(err, io.ErrUnexpectedEOF):
		return ErrInterrupted
	case err != nil:
		return fmt.Errorf("%w: %w", ErrInterrupted, err)
	case r.Kind == failed:
		return errors.New(r.Why)
	}
	return nil
}

func (r *receiver) add(tree *Tree) error {
	head := r.Head
	if head == nil || !filepath.IsLocal(head.Name) || head.Typeflag == tar.TypeLink && !filepath.IsLocal(head.Linkname) {
		return errOrder
	}
	return tree.Add(head.Name, head.Linkname, head, r)
}

// Read is there for io.Copy, which calls WriteTo.
func (r *receiver) Read([]byte) (int, error) { return 0, errOrder }

// WriteTo writes one file, and leaves its holes.
func (r *receiver) WriteTo(w io.Writer) (written int64, err error) {
	file, ok := w.(*os.File)
	if !ok {
		return 0, errOrder
	}
	for {
		if err := r.next(); err != nil {
			return written, err
		}
		switch r.Kind {
		case piece:
			n, err := file.WriteAt(r.Data, r.At)
			written += int64(n)
			if err != nil {
				return written, err
			}
		case length:
			return written, file.Truncate(r.At)
		default:
			return written, errOrder
		}
	}
}
