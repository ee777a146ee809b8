package reserve

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"

	"incusd/api"
	"incusd/internal/base/durable"
)

const mebibyte = 1 << 20

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func mountDisk(t *testing.T, options string) string {
	dir := t.TempDir()
	if err := unix.Mount("tmpfs", dir, "tmpfs", 0, options); err != nil {
		t.Skipf("cannot mount a tmpfs: %v", err)
	}
	t.Cleanup(func() { _ = unix.Unmount(dir, unix.MNT_DETACH) })
	return dir
}

// A cachingPool stores its data in a loop file only when it is flushed, and then takes factor times their size.
type cachingPool struct {
	*testing.T
	file            *os.File
	factor          int64
	cached, written int64
}

func newCachingPool(t *testing.T, disk string, size, factor int64) *cachingPool {
	file, err := os.CreateTemp(disk, "loop")
	must(t, err)
	t.Cleanup(func() { file.Close() })
	must(t, file.Truncate(size))
	return &cachingPool{T: t, file: file, factor: factor}
}

func (p *cachingPool) guard(k *Keeper) *Guard {
	return k.Guard(Destination{LoopFile: p.file.Name(), Flush: p.flush})
}

func (p *cachingPool) flush(string) error {
	if p.written += p.cached * p.factor; p.written > 0 {
		must(p.T, unix.Fallocate(int(p.file.Fd()), 0, 0, p.written))
	}
	p.cached = 0
	return nil
}

func (p *cachingPool) write(g *Guard, total int64) error {
	const piece = 64 << 10
	for ; total > 0; total -= piece {
		if err := g.Spend(piece); err != nil {
			return err
		}
		p.cached += piece
	}
	return nil
}

func TestConcurrentWritersStopBeforeTheirUnflushedDataFillTheDisk(t *testing.T) {
	disk, keeper := mountDisk(t, "size=100m"), &Keeper{}
	guards := map[*cachingPool]*Guard{}
	for range 6 {
		p := newCachingPool(t, disk, 1<<30, 2)
		guards[p] = p.guard(keeper)
	}
	for len(guards) > 0 {
		for p, g := range guards {
			if err := p.write(g, mebibyte); err != nil {
				if !errors.Is(err, api.DiskFull) {
					t.Fatal(err)
				}
				must(t, p.flush(""))
				g.Close()
				delete(guards, p)
			}
		}
	}
	if space, err := durable.SpaceOf(disk); err != nil || space.Free < loopMinimum-4*mebibyte || space.Free > loopMinimum+mebibyte {
		t.Errorf("%d bytes are free: %v", space.Free, err)
	}
}

func TestDataThatTakeNoSpaceAreNotRefused(t *testing.T) {
	compressing := newCachingPool(t, mountDisk(t, "size=40m"), 1<<30, 0)
	must(t, compressing.write(compressing.guard(&Keeper{}), 200*mebibyte))

	allocated := newCachingPool(t, mountDisk(t, "size=40m"), 39*mebibyte, 1)
	must(t, unix.Fallocate(int(allocated.file.Fd()), 0, 0, 39*mebibyte))
	must(t, allocated.write(allocated.guard(&Keeper{}), 38*mebibyte))
}

func TestFullDiskOfTheDatabaseDoesNotStopWritesToAnother(t *testing.T) {
	database := mountDisk(t, "size=8m")
	must(t, os.WriteFile(filepath.Join(database, "ballast"), make([]byte, 8*mebibyte), 0o600))
	g := (&Keeper{Database: database}).Guard(Destination{Dir: mountDisk(t, "size=8m")})
	must(t, errors.Join(g.Spend(100*mebibyte), g.Spend(100*mebibyte)))
}

func TestDiskOfTheDatabaseKeepsInodes(t *testing.T) {
	disk := mountDisk(t, "size=1g,nr_inodes=5000")
	g := (&Keeper{Database: disk}).Guard(Destination{Dir: disk, Flush: func(string) error { return nil }})
	for g.Spend(512) == nil {
		_, err := os.MkdirTemp(disk, "")
		must(t, err)
	}
	if space, err := durable.SpaceOf(disk); err != nil || space.FreeInodes < inodes/2 || space.FreeInodes > inodes {
		t.Errorf("%d inodes are free: %v", space.FreeInodes, err)
	}
}
