package storage

import (
	"context"
	"io"

	"incusd/internal/base/durable"
)

// CloneVolume takes a thin snapshot where it can, and copies otherwise; the driver is therefore no Snapshotter. A thin
// snapshot cannot be smaller than its origin, and duplicates the UUID of its file system, which btrfs does not allow. The
// snapshots of thick volumes are not used, because they become invalid when they overflow.
func (d *lvmDriver) CloneVolume(ctx context.Context, p Pool, from, to Volume) error {
	r, err := d.compareSize(ctx, p, from, to)
	if err != nil {
		return err
	}
	fsType := ""
	if !from.isBlock() {
		if fsType, err = d.filesystemOf(ctx, d.device(p, from)); err != nil {
			return err
		}
	}
	if to.Kind == KindSnapshot {
		r.To = r.From
		to = to.withSize(r.From)
		to.Config["block.filesystem"] = fsType
	}
	converts := to.Kind == KindCustom && !to.isBlock() && fsType != filesystem(to.Config)
	switch copies := d.thinPool(p) == "" || r.To < r.From || fsType == "btrfs" || converts; {
	case copies && from.isBlock():
		return d.copyBlocks(ctx, p, from, to)
	case copies:
		return d.copyFiles(ctx, p, from, to)
	}
	if err := d.snapshotThin(ctx, p, from, to); err != nil || r.To == r.From {
		return err
	}
	if err := d.extend(ctx, p, to, r.To); err != nil || to.isBlock() {
		return err
	}
	return d.fillMounted(ctx, p, to, d.mountSpec(p, to, fsType), func(ctx context.Context, _ string) error {
		return d.growFilesystem(ctx, d.device(p, to))
	})
}

// snapshotThin takes a thin snapshot, for which the device mapper flushes and freezes a mounted file system.
func (d *lvmDriver) snapshotThin(ctx context.Context, p Pool, from, to Volume) error {
	_, err := d.run(ctx, "lvcreate", "--yes", "--snapshot", "--setactivationskip", "n", "--addtag", d.tag(p),
		"--name", logicalName(to), d.logical(p, from))
	return err
}

func (d *lvmDriver) CanCapture(ctx context.Context, c *capture) (bool, error) {
	if c.durable {
		return d.canSnapshotThin(ctx, c.pool, c.from)
	}
	return d.canSendFromSnapshot(ctx, c.pool, c.from)
}

func (d *lvmDriver) IsAtomic(group []*capture) bool { return len(group) == 1 }

func (d *lvmDriver) Capture(ctx context.Context, group []*capture) error {
	return captureEach(ctx, group, d.snapshotThin)
}

func (d *lvmDriver) CompleteCapture(context.Context, *capture) error { return nil }

func (d *lvmDriver) PlanCopy(ctx context.Context, c *capture, source string) (size uint64, err error) {
	if c.from.isBlock() {
		size, _, err = d.logicalSize(ctx, c.pool, c.from)
		return size, err
	}
	if !c.isWritable() {
		if c.to, err = d.sizedForCopy(ctx, c.pool, c.from, source, c.to); err != nil {
			return 0, err
		}
	}
	if d.thinPool(c.pool) == "" {
		return c.to.capacity(c.pool)
	}
	return diskUsage(ctx, source)
}

// NewCopy uses the file delta, which also recreates the subvolumes of a btrfs.
func (d *lvmDriver) NewCopy(source string) *liveCopy {
	files := &mirror{host: d.host, live: true}
	return &liveCopy{close: files.close, update: func(ctx context.Context, target string, _ bool) (int64, error) {
		return 0, files.update(ctx, source, target)
	}}
}

// canSnapshotThin reports whether a volume can have a thin snapshot that is mountable beside it.
func (d *lvmDriver) canSnapshotThin(ctx context.Context, p Pool, v Volume) (bool, error) {
	if d.thinPool(p) == "" || v.isBlock() {
		return d.thinPool(p) != "", nil
	}
	fsType, err := d.filesystemOf(ctx, d.device(p, v))
	return fsType != "btrfs", err
}

// maxSendUsage is the percentage of a thin pool in use above which a volume is sent in place. A snapshot needs space to be
// mounted, and pins every block that the volume overwrites during the transfer.
const maxSendUsage = 90

// canSendFromSnapshot reports whether a thin snapshot can stand in for a volume during a transfer.
func (d *lvmDriver) canSendFromSnapshot(ctx context.Context, p Pool, v Volume) (bool, error) {
	if possible, err := d.canSnapshotThin(ctx, p, v); err != nil || !possible {
		return false, err
	}
	usage, err := d.PoolResources(ctx, p)
	if err != nil {
		return false, err
	}
	return usage.Space.Used <= usage.Space.Total/100*maxSendUsage, nil
}

func (d *lvmDriver) copyBlocks(ctx context.Context, p Pool, from, to Volume) error {
	source, size, err := openImage(d.device(p, from))
	if err != nil {
		return err
	}
	defer source.Close()
	return d.CreateVolume(ctx, p, to, func(ctx context.Context, path string) error {
		return writeImage(ctx, path, size, io.NewSectionReader(source, 0, size))
	})
}

// copyFiles copies the files of a volume into a new one. The source stays mounted, since other copies may be reading it.
func (d *lvmDriver) copyFiles(ctx context.Context, p Pool, from, to Volume) error {
	source, err := d.MountVolume(ctx, p, from)
	if err != nil {
		return err
	}
	if to.Kind == KindSnapshot && d.thinPool(p) == "" {
		if to, err = shrinkToFit(p, source, to); err != nil {
			return err
		}
	}
	return d.CreateVolume(ctx, p, to, func(ctx context.Context, dir string) error { return copyTree(ctx, source, dir) })
}

// sizedForCopy returns the volume to with the file system of from, which is mounted at source, and with room for its files.
func (d *lvmDriver) sizedForCopy(ctx context.Context, p Pool, from Volume, source string, to Volume) (Volume, error) {
	size, _, err := d.logicalSize(ctx, p, from)
	if err != nil {
		return to, err
	}
	to = to.withSize(size)
	to.Config["block.filesystem"], err = d.filesystemOf(ctx, d.device(p, from))
	if err != nil || d.thinPool(p) != "" {
		return to, err
	}
	return shrinkToFit(p, source, to)
}

// shrinkToFit sizes a thick snapshot for the files at source, so that it does not reserve the source's free space too.
// btrfs is exempt, because its files can be compressed or share extents.
func shrinkToFit(p Pool, source string, snapshot Volume) (Volume, error) {
	const (
		bytesPerInode = 20 << 10       // mkfs.ext4 creates an inode for every 16 KiB
		overhead      = 320 * mebibyte // the smallest xfs has 300 MiB
	)
	size, err := snapshot.capacity(p)
	if err != nil || filesystem(snapshot.Config) == "btrfs" {
		return snapshot, err
	}
	if err := durable.SyncFS(source); err != nil { // delayed allocations are only estimated
		return snapshot, err
	}
	usage, err := filesystemResources(source)
	if err != nil {
		return snapshot, err
	}
	return snapshot.withSize(min(size, max(usage.Space.Used/4*5, usage.Inodes.Used*bytesPerInode)+overhead)), nil
}
