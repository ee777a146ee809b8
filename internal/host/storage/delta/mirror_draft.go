package delta

import (
	"bytes"

	"golang.org/x/sys/unix"

	"incusd/internal/host/archive"
)

// A draft is a file that an earlier pass of a Mirror has copied, and that may be outdated or torn. A later pass compares every byte
// of it, and writes only the blocks that differ. A database that never rests is therefore read during a freeze, but not written whole.

// minDraftSize is the space in bytes below which a changed file is simply copied again.
const minDraftSize = 256 << 10

// deservesDraft reports whether a file of the source with the status s is copied by way of drafts.
func deservesDraft(s *unix.Stat_t) bool {
	return isType(s.Mode, unix.S_IFREG) && s.Nlink == 1 && s.Blocks*512 >= minDraftSize
}

// openDraft opens the target's file as the draft of a file with the status s. A file with several names is no draft, because the
// other names may need other content.
func (p *pass) openDraft(d dirSet, name string, s *unix.Stat_t) (fd int, ok bool) {
	if p == nil || !deservesDraft(s) {
		return -1, false
	}
	var draft unix.Stat_t
	fd, err := archive.OpenRegular(d.to, name, unix.O_RDWR, &draft)
	if err != nil {
		return -1, false
	}
	if draft.Nlink != 1 {
		unix.Close(fd)
		return -1, false
	}
	return fd, true
}

// revise gives a draft the data and the holes of a file with the status s.
func (c *cloner) revise(from, draft int, s *unix.Stat_t, buffer []byte) error {
	if err := unix.Ftruncate(draft, s.Size); err != nil {
		return err
	}
	if unix.IoctlFileClone(draft, from) == nil { // a reflink costs less than a comparison
		return nil
	}
	if !isSparse(s) {
		return c.reviseRange(from, draft, 0, s.Size, buffer)
	}
	if err := unix.Fdatasync(from); err != nil { // as in content
		return err
	}
	for at := int64(0); at < s.Size; {
		start, end, err := nextExtent(from, at, s.Size)
		if err != nil {
			return err
		}
		if start > at && unix.Fallocate(draft, unix.FALLOC_FL_PUNCH_HOLE|unix.FALLOC_FL_KEEP_SIZE, at, start-at) != nil {
			start = at // the hole is compared as zeros
		}
		if err := c.reviseRange(from, draft, start, end, buffer); err != nil {
			return err
		}
		at = end
	}
	return nil
}

// reviseRange writes the blocks of a range in which a draft differs from its file.
func (c *cloner) reviseRange(from, draft int, at, end int64, buffer []byte) error {
	half := int64(len(buffer) / 2)
	for at < end && c.ctx.Err() == nil {
		n, err := unix.Pread(from, buffer[:min(half, end-at)], at)
		if err != nil || n == 0 { // the file may have shrunk meanwhile
			return err
		}
		want, got := buffer[:n], buffer[half:][:n]
		isRead := readsFully(draft, got, at)
		for start := 0; start < n; start += blockSize {
			stop := min(start+blockSize, n)
			if isRead && bytes.Equal(want[start:stop], got[start:stop]) {
				continue
			}
			if err := c.writeBlock(draft, want[start:stop], at+int64(start)); err != nil {
				return err
			}
		}
		at += int64(n)
	}
	return c.ctx.Err()
}

func (c *cloner) writeBlock(fd int, block []byte, at int64) error {
	if err := c.charge(int64(len(block))); err != nil {
		return err
	}
	for len(block) > 0 { // a disk that fills up takes a part, and reports the error for the rest
		n, err := unix.Pwrite(fd, block, at)
		if err != nil {
			return err
		}
		block, at = block[n:], at+int64(n)
	}
	return nil
}
