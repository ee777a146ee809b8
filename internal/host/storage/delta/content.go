package delta

import (
	"bytes"
	"context"
	"errors"
	"io"
	"os"

	"golang.org/x/sys/unix"
)

// pageSize is the smallest hole.
const pageSize = 4096

var zeros [runSize]byte

func isZero(b []byte) bool { return bytes.Equal(b, zeros[:len(b)]) }

// DiffImage is Diff for a disk image or block device, which must not change meanwhile. Zeros count as holes.
func DiffImage(ctx context.Context, path string, o Options) error {
	file, err := os.Open(path)
	if err != nil {
		return err
	}
	defer file.Close()
	size, err := file.Seek(0, io.SeekEnd)
	if err != nil {
		return err
	}
	d := newDiffer(ctx, o)
	hasBase := d.top().tag == tagFile
	d.index.entry(entry{tag: tagFile})
	err = d.content(int(file.Fd()), size, hasBase, true)
	d.index.tag(tagEnd)
	d.delta.tag(tagEnd)
	return d.finish(err)
}

// nextExtent returns the first range of data between from and size, which is empty if there is none.
func nextExtent(fd int, from, size int64) (start, end int64, err error) {
	if start, err = unix.Seek(fd, from, unix.SEEK_DATA); err == nil {
		end, err = unix.Seek(fd, start, unix.SEEK_HOLE)
	}
	switch {
	case errors.Is(err, unix.ENXIO):
		return size, size, nil
	case errors.Is(err, unix.EINVAL): // a block device
		return from, size, nil
	}
	return min(start, size), min(max(end, start+1), size), err
}

// content compares the blocks of a file or an image with those of the base.
func (d *differ) content(fd int, size int64, hasBase, image bool) error {
	c := comparison{differ: d, old: noBlock, size: size, image: image}
	if hasBase {
		c.old = d.base.block()
	}
	for at := int64(0); at < size; {
		start, end, err := int64(0), size, error(nil)
		if size > pageSize {
			start, end, err = nextExtent(fd, at, size)
		}
		if err != nil {
			return err
		}
		if start == end {
			break
		}
		for at = start - start%blockSize; at < end; {
			run := d.buffer[:min(runSize, (end-at+blockSize-1)/blockSize*blockSize)]
			if err := readPadded(fd, run, at, size); err != nil {
				return err
			}
			c.run(run, at, start, end)
			if err := d.err(); err != nil {
				return err
			}
			at += int64(len(run))
		}
	}
	c.dropBefore(noBlock.number)
	return nil
}

// readPadded fills b from an offset, with zeros after size or after the end of a file that has shrunk.
func readPadded(fd int, b []byte, at, size int64) error {
	for len(b) > 0 && at < size {
		n, err := unix.Pread(fd, b[:min(int64(len(b)), size-at)], at)
		if err != nil {
			return err
		}
		if n == 0 {
			break
		}
		b, at = b[n:], at+int64(n)
	}
	clear(b)
	return nil
}

// A comparison merges the blocks of one file with those of its base.
type comparison struct {
	*differ
	old   block
	size  int64
	image bool
}

// dropBefore turns the base's blocks before a number into holes. A file is truncated anyway, but the receiver's image may be
// longer than this one.
func (c *comparison) dropBefore(number int64) {
	for ; c.old.number < number; c.old = c.base.block() {
		if at := c.old.number * blockSize; at < c.size || c.image {
			c.hole(at)
		}
	}
}

func (c *comparison) hole(at int64) {
	c.announce()
	c.delta.tag(tagHole)
	c.delta.number(uint64(at))
}

func (c *comparison) data(at int64, b []byte) {
	b = b[:max(0, min(int64(len(b)), c.size-at))]
	if len(b) > 0 {
		c.announce()
		c.delta.tag(tagData)
		c.delta.number(uint64(at))
		c.delta.number(uint64(len(b)))
		c.delta.raw(b)
	}
}

// run compares whole blocks that were read at an offset. They overlap the extent from start to end. Zeros within the extent
// of a file are data, since the file has allocated them.
func (c *comparison) run(run []byte, at, start, end int64) {
	from, to := 0, 0 // the changed bytes that have yet to be sent
	send := func(offset, length int) {
		if offset != to {
			c.data(at+int64(from), run[from:to])
			from = offset
		}
		to = offset + length
	}
	for offset := 0; offset < len(run); offset += blockSize {
		b, position := run[offset:offset+blockSize], at+int64(offset)
		dense := !c.image && position >= start && min(position+blockSize, c.size) <= end
		if !dense && isZero(b) {
			continue
		}
		now := block{number: position / blockSize}
		c.dropBefore(now.number)
		old := c.old
		existed := old.number == now.number
		if existed {
			c.old = c.base.block()
		}
		if existed || c.indexes {
			now.hash = hashOf(b)
			c.index.block(now)
		}
		switch {
		case existed && old == now:
		case dense:
			send(offset, blockSize)
		default:
			if existed && (position+blockSize > c.size || hasZeroPage(b)) {
				c.hole(position)
			}
			for page := 0; page < blockSize; page += pageSize {
				if !isZero(b[page : page+pageSize]) {
					send(offset+page, pageSize)
				}
			}
		}
	}
	c.data(at+int64(from), run[from:to])
}

func hasZeroPage(b []byte) bool {
	for ; len(b) > 0; b = b[pageSize:] {
		if isZero(b[:pageSize]) {
			return true
		}
	}
	return false
}
