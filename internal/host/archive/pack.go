package archive

import (
	"archive/tar"
	"cmp"
	"context"
	"errors"
	"io"
	"os"
	"path"

	"golang.org/x/sys/unix"
)

// Pack writes the named entries of a directory, recursively, as a tar. Missing entries are skipped. It preserves holes,
// owners, extended attributes and hard links, and omits device nodes and sockets. Equal directories give equal tars. Pack fails if a
// file is truncated meanwhile.
func Pack(ctx context.Context, dir string, entries []string, to io.Writer) error {
	root, err := os.OpenFile(dir, unix.O_DIRECTORY|unix.O_NOFOLLOW, 0)
	if err != nil {
		return err
	}
	defer root.Close()
	s := (&packer{ctx: ctx, to: to}).sender()
	for _, name := range entries {
		if err := s.entry(root, name, name); err != nil {
			return err
		}
	}
	return tar.NewWriter(to).Close()
}

// PackAs writes a directory as tar entries below name, without the end of the tar. It skips the top-level entries in omit.
// A container may change the files meanwhile: a file that shrinks is padded with zeros.
func PackAs(ctx context.Context, dir, name string, omit []string, to io.Writer) error {
	s := (&packer{ctx: ctx, to: to, prefix: name, live: true}).sender()
	s.omit = omit
	return s.all(dir)
}

// PackImage writes a disk image or block device as one tar entry.
func PackImage(ctx context.Context, image, name string, to io.Writer) error {
	file, err := os.Open(image)
	if err != nil {
		return err
	}
	defer file.Close()
	info, err := file.Stat()
	if err != nil {
		return err
	}
	head := &tar.Header{Name: name, Typeflag: tar.TypeReg, Mode: 0o600, ModTime: info.ModTime()}
	if head.Size, err = file.Seek(0, io.SeekEnd); err != nil {
		return err
	}
	p := &packer{ctx: ctx, to: to, buffer: make([]byte, pieceLength)}
	if info.Mode().IsRegular() && head.Size <= MaxSparse {
		return p.file(file, head)
	}
	if err := p.header(head); err != nil {
		return err
	}
	return p.content(file, []extent{{0, head.Size}}, head.Size)
}

// A packer writes tar entries. It uses archive/tar for headers only, because that package cannot write sparse files.
type packer struct {
	ctx    context.Context
	to     io.Writer
	buffer []byte
	sparse int64  // total length of the sparse files so far
	prefix string // of all names
	live   bool   // tolerate files that shrink
}

func (p *packer) sender() *sender {
	p.buffer = make([]byte, pieceLength)
	return &sender{ctx: p.ctx, put: p.header, file: p.file, links: map[inode]CompactPath{}}
}

func (p *packer) header(head *tar.Header) error {
	return explainHeader(head, tar.NewWriter(p.to).WriteHeader(p.inTar(head)))
}

func explainHeader(head *tar.Header, err error) error {
	if errors.Is(err, tar.ErrFieldTooLong) {
		return tooManyAttributes(head.Name)
	}
	return err
}

func (p *packer) file(file *os.File, head *tar.Header) error {
	extents, stored, err := extentsOf(file, head.Size)
	switch {
	case err != nil:
	case stored == head.Size:
		err = p.header(head)
	case head.Size > MaxSparse-p.sparse: // it could not be unpacked
		err = TooSparse(head.Name)
	default:
		p.sparse += head.Size
		err = explainHeader(head, writeSparseHeader(p.to, *p.inTar(head), extents, stored))
	}
	if err == nil {
		err = p.content(file, extents, stored)
	}
	if err != nil || p.live {
		return err
	}
	if info, err := file.Stat(); err != nil || info.Size() < head.Size {
		return cmp.Or(err, errTruncated)
	}
	return nil
}

// content writes the data of an entry, which are stored bytes long.
func (p *packer) content(file *os.File, extents []extent, stored int64) error {
	for _, e := range extents {
		if err := p.extent(file, e); err != nil {
			return err
		}
	}
	_, err := p.to.Write(padding(stored))
	return err
}

var errTruncated = errors.New("the file was truncated while it was read")

func (p *packer) extent(file *os.File, e extent) error {
	for at := e.start; at < e.end && p.ctx.Err() == nil; at += pieceLength {
		data := p.buffer[:min(pieceLength, e.end-at)]
		switch n, err := file.ReadAt(data, at); {
		case errors.Is(err, io.EOF) && p.live:
			clear(data[n:])
		case errors.Is(err, io.EOF):
			return errTruncated
		case err != nil:
			return err
		}
		if _, err := p.to.Write(data); err != nil {
			return err
		}
	}
	return p.ctx.Err()
}

// inTar returns the header of an entry as a tar has it.
func (p *packer) inTar(head *tar.Header) *tar.Header {
	own := *head
	own.Format = tar.FormatPAX
	own.Name = path.Join(p.prefix, own.Name)
	if own.Typeflag == tar.TypeLink {
		own.Linkname = path.Join(p.prefix, own.Linkname)
	}
	if own.Typeflag == tar.TypeDir {
		own.Name += "/"
	}
	own.PAXRecords = escapeAttributes(head.PAXRecords)
	return &own
}
