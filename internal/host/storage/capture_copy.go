package storage

import (
	"context"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"
	"time"

	"incusd/api"
	"incusd/internal/durable/reserve"
)

// A liveCopy captures a volume that its pool cannot snapshot. It copies the files while they are in use, and then applies their
// changes. Unlike cp, the file delta cannot be redirected by a running container.
type liveCopy struct {
	mirror
	// source and target are directories, or block devices.
	source, target string
	// size is the space that the copy takes in its pool, in bytes.
	size uint64
}

// planCopy chooses the size of a copy. The caller holds the lock of the source.
func (g *captureGroup) planCopy(ctx context.Context, c *capture) error {
	source, err := contentPath(ctx, c.driver, c.pool, c.from)
	if err != nil {
		return err
	}
	lvm, isLVM := c.driver.(*lvmDriver)
	c.copy = &liveCopy{mirror: mirror{host: g.host, block: c.from.isBlock(), live: true, flat: !isLVM}, source: source}
	g.cleanups = append(g.cleanups, c.copy.close)
	switch {
	case c.from.isBlock():
		var size int64
		size, err = imageSize(source)
		c.to = c.to.withSize(uint64(size))
	case isLVM:
		c.to, err = lvm.sizedForCopy(ctx, c.pool, c.from, source, c.to)
	}
	switch {
	case err != nil:
	case isLVM && (lvm.thinPool(c.pool) == "" || c.from.isBlock()):
		c.copy.size, err = c.to.capacity(c.pool)
	case c.from.isBlock():
		c.copy.size, err = diskUsage(ctx, filepath.Dir(source))
	default:
		c.copy.size, err = diskUsage(ctx, source)
	}
	return err
}

// diskUsage estimates the bytes that the files in a directory take. The tree may change meanwhile.
func diskUsage(ctx context.Context, dir string) (bytes uint64, err error) {
	root, err := os.OpenRoot(dir)
	if err != nil {
		return 0, err
	}
	defer root.Close()
	err = fs.WalkDir(root.FS(), ".", func(_ string, entry fs.DirEntry, err error) error {
		if err != nil {
			return ctx.Err()
		}
		if info, err := entry.Info(); err == nil {
			status := info.Sys().(*syscall.Stat_t)
			bytes += uint64(status.Blocks) * 512 / max(uint64(status.Nlink), 1)
		}
		return ctx.Err()
	})
	return bytes, err
}

// checkSpace refuses a group before any work if a pool has no room for its copies, or could not even commit a snapshot.
func (g *captureGroup) checkSpace(ctx context.Context) error {
	needed := map[string]uint64{} // by pool
	for _, c := range g.captures {
		if c.copy != nil {
			needed[c.pool.Name] += c.copy.size
		}
		err := g.guarded(ctx, c.pool, func(ctx context.Context) error { return g.checkRoom(ctx, c, needed[c.pool.Name]) })
		if err != nil {
			return err
		}
	}
	return nil
}

func (g *captureGroup) checkRoom(ctx context.Context, c *capture, needed uint64) error {
	if needed == 0 {
		return nil
	}
	resources, err := c.driver.PoolResources(ctx, c.pool)
	if err != nil {
		return err
	}
	if free := resources.Space.Total - min(resources.Space.Used, resources.Space.Total); needed > free {
		return api.Errorf(api.DiskFull, "The storage pool %q has %d MiB free, and a copy of %s needs %d MiB",
			c.pool.Name, free/mebibyte, c.from.subject(), needed/mebibyte+1).
			WithHint("free space in the pool, or move the data to a pool with snapshots: btrfs, ZFS or thin LVM")
	}
	return reserve.FromContext(ctx).Check(int64(needed))
}

// precopy creates the copies. As in a round, passes are repeated while they are long, because the changes during a pass prolong
// the freeze.
func (g *captureGroup) precopy(ctx context.Context) error {
	begun := time.Now()
	for _, c := range g.captures {
		if c.copy == nil {
			continue
		}
		err := g.guarded(ctx, c.pool, func(ctx context.Context) error {
			return c.driver.CreateVolume(ctx, c.pool, c.to, func(ctx context.Context, target string) error {
				return c.copy.update(ctx, c.copy.source, target)
			})
		})
		if err == nil {
			c.copy.target, err = contentPath(ctx, c.driver, c.pool, c.to)
		}
		if err != nil {
			return err
		}
	}
	for pass := 1; pass < maxPasses && time.Since(begun) > longCopyPass; pass++ {
		begun = time.Now()
		if err := g.updateCopies(ctx); err != nil {
			return err
		}
	}
	return nil
}

// longCopyPass is longPass for a local copy. It is also the age from which a pass trusts a change time.
const longCopyPass = time.Second

// updateCopies applies the changes since the previous pass. A block volume has none, because no container can attach it.
func (g *captureGroup) updateCopies(ctx context.Context) error {
	for _, c := range g.captures {
		if c.copy == nil || c.from.isBlock() {
			continue
		}
		err := g.guarded(ctx, c.pool, func(ctx context.Context) error {
			return c.copy.update(ctx, c.copy.source, c.copy.target)
		})
		if err != nil {
			return err
		}
	}
	return nil
}
