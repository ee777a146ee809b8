package delta

import (
	"context"
	"io"

	"golang.org/x/sys/unix"

	"incusd/internal/host/archive"
)

// FindDamage returns up to limit files of a tree whose content is not as an index of Diff has it, although their stamps say that no
// program has changed them since. The tree may be in use. Diff skips these files, or sends their damage like a change if its base
// has no stamps.
func FindDamage(ctx context.Context, dir string, index io.Reader, limit int) (damaged []string, err error) {
	d := newDiffer(ctx, Options{Base: index})
	d.visit = func(dir int, name, at string, s *unix.Stat_t, old entry) error {
		if len(damaged) == limit || old.tag != tagFile || old.stamp != stampOf(s) {
			d.discard(old)
			return nil
		}
		differs, err := d.isDamaged(dir, name, old.stamp)
		if differs {
			damaged = append(damaged, "/"+at)
		}
		return err
	}
	err = d.tree(dir)
	if d.base.err != nil { // a damaged index proves nothing
		return nil, nil
	}
	return damaged, err
}

// isDamaged compares a file with the next blocks of the base, which it consumes unless it fails to open the file.
func (d *differ) isDamaged(dir int, name string, indexed stamp) (bool, error) {
	var s unix.Stat_t
	fd, err := archive.OpenRegular(dir, name, unix.O_RDONLY|unix.O_NOATIME, &s)
	if err != nil {
		return false, err
	}
	defer unix.Close(fd)
	differs, content := false, d.buffer[:blockSize]
	for b := d.base.block(); b != noBlock; b = d.base.block() {
		if err := readPadded(fd, content, b.number*blockSize, s.Size); err != nil {
			return false, err
		}
		if err := d.ctx.Err(); err != nil {
			return false, err
		}
		differs = differs || hashOf(content) != b.hash
	}
	if !differs {
		return false, nil
	}
	// A write sets the change time before it changes the content.
	if err := unix.Fstat(fd, &s); err != nil {
		return false, err
	}
	return stampOf(&s) == indexed, nil
}
