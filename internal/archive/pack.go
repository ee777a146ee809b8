package archive

import (
	"archive/tar"
	"cmp"
	"context"
	"errors"
	"io"
	"maps"
	"os"
	"strings"

	"golang.org/x/sys/unix"
)

// Pack writes the named entries of a directory, recursively, as a tar. Missing entries are skipped. It preserves what
// Send does, holes included, and equal directories give equal tars. Pack fails if a file is truncated meanwhile.
func Pack(ctx context.Context, dir string, entries []string, to io.Writer) error {
	root, err := os.OpenFile(dir, unix.O_DIRECTORY|unix.O_NOFOLLOW, 0)
	if err != nil {
		return err
	}
	defer root.Close()
	p := &packer{ctx: ctx, to: to, buffer: make([]byte, pieceLength)}
	s := &sender{ctx: ctx, put: func(i item) error { return p.header(i.Head) }, file: p.file, links: map[inode]string{}}
	for _, name := range entries {
		if err := s.entry(root, name, name); err != nil {
			return err
		}
	}
	return tar.NewWriter(to).Close()
}

// A packer writes tar entries. It uses archive/tar for headers only, because that package cannot write sparse files.
type packer struct {
	ctx    context.Context
	to     io.Writer
	buffer []byte
	sparse int64 // total length of the sparse files so far
}

func (p *packer) header(head *tar.Header) error { return tar.NewWriter(p.to).WriteHeader(inTar(head)) }

func (p *packer) file(file *os.File, head *tar.Header) error {
	extents, stored, err := extentsOf(file, head.Size)
	switch {
	case err != nil:
	case stored == head.Size:
		err = p.header(head)
	case head.Size > maxSparse-p.sparse: // it could not be unpacked
		err = tooSparse(head.Name)
	default:
		p.sparse += head.Size
		err = writeSparseHeader(p.to, *inTar(head), extents, stored)
	}
	if err != nil {
		return err
	}
	for _, e := range extents {
		if err := p.extent(file, e); err != nil {
			return err
		}
	}
	if info, err := file.Stat(); err != nil || info.Size() < head.Size {
		return cmp.Or(err, errTruncated)
	}
	_, err = p.to.Write(padding(stored))
	return err
}

var errTruncated = errors.New("the file was truncated while it was read")

func (p *packer) extent(file *os.File, e extent) error {
	for at := e.start; at < e.end && p.ctx.Err() == nil; at += pieceLength {
		data := p.buffer[:min(pieceLength, e.end-at)]
		if _, err := file.ReadAt(data, at); errors.Is(err, io.EOF) {
			return errTruncated
		} else if err != nil {
			return err
		}
		if _, err := p.to.Write(data); err != nil {
			return err
		}
	}
	return p.ctx.Err()
}

// inTar returns the header of an entry as a tar has it. Attributes whose names have "=" do not fit into one.
func inTar(head *tar.Header) *tar.Header {
	own := *head
	own.Format = tar.FormatPAX
	if own.Typeflag == tar.TypeDir {
		own.Name += "/"
	}
	own.PAXRecords = maps.Clone(head.PAXRecords)
	maps.DeleteFunc(own.PAXRecords, func(key, _ string) bool { return strings.Contains(key, "=") })
	return &own
}
