package storage

import (
	"cmp"
	"context"
	"crypto/rand"
	"crypto/sha256"
	"fmt"
	"maps"
	"slices"
	"strings"

	"incusd/internal/base/durable"
	"incusd/internal/base/durable/reserve"
)

// imageSnapshot is the ZFS snapshot of an image volume from which it is cloned.
const imageSnapshot = "@unpacked"

// copySnapshot returns the ZFS snapshot from which a volume is copied, by which DeleteVolume finds the remains of a crash. For a
// custom volume it is only the prefix, because an earlier volume of that name may still depend on its own.
func copySnapshot(v Volume) string {
	if v.Kind != KindCustom {
		return "@copy-" + v.ID
	}
	sum := sha256.Sum256([]byte(v.withSuffix("").path()))
	return fmt.Sprintf("@copy-%x-", sum[:8])
}

// isCopySnapshot reports whether a ZFS snapshot was taken to create a volume.
func isCopySnapshot(name string, v Volume) bool {
	return strings.HasSuffix(name, copySnapshot(v)) || v.Kind == KindCustom && strings.Contains(name, copySnapshot(v))
}

// CloneVolume creates a ZFS clone, or an independent copy as zfs.clone_copy says.
//
// A snapshot is a read-only clone too, whose origin is destroyed with it. Unlike a ZFS snapshot, it keeps its name when its
// source is renamed, replaced or deleted.
func (d *zfsDriver) CloneVolume(ctx context.Context, p Pool, from, to Volume) error {
	err := d.prepareCopy(ctx, p, from, to)
	switch {
	case err != nil:
	case from.Kind == KindImage:
		err = d.clone(ctx, p, d.volume(p, from)+imageSnapshot, to)
	case to.Kind != KindSnapshot && isOff(p.Config, "zfs.clone_copy") || rebases(p, to):
		err = d.fromSnapshot(ctx, p, from, to, d.replicate)
	default:
		err = d.fromSnapshot(ctx, p, from, to, d.clone)
	}
	if err != nil {
		return err
	}
	return d.finishCopy(ctx, p, to)
}

// prepareCopy refuses a copy that would exceed its quota, and creates its parent.
func (d *zfsDriver) prepareCopy(ctx context.Context, p Pool, from, to Volume) error {
	if err := d.ensureParent(ctx, p, to); err != nil {
		return err
	}
	quota, err := to.quota(p)
	if err != nil || quota == 0 || to.Promoted && !isOn(to.config(p), "zfs.use_refquota") {
		return err
	}
	return d.checkQuota(ctx, p, from, quota)
}

// finishCopy is finish for a clone or a received dataset, neither of which has the reservation of its source.
func (d *zfsDriver) finishCopy(ctx context.Context, p Pool, v Volume) error {
	if v.isBlock() && v.Kind == KindCustom {
		return d.ConfigureVolume(ctx, p, v, nil)
	}
	return d.finish(ctx, p, v)
}

// Snapshot creates a ZFS clone.
func (d *zfsDriver) Snapshot(ctx context.Context, p Pool, source, snapshot Volume) error {
	if err := d.ensureParent(ctx, p, snapshot); err != nil {
		return err
	}
	return d.fromSnapshot(ctx, p, source, snapshot, d.clone)
}

func (d *zfsDriver) CanCapture(context.Context, *capture) (bool, error) { return true, nil }

func (d *zfsDriver) IsAtomic(group []*capture) bool {
	return !slices.ContainsFunc(group, func(c *capture) bool { return d.zpool(c.pool) != d.zpool(group[0].pool) })
}

// Capture takes the ZFS snapshots of a zpool with one command, which is atomic and waits for one transaction group.
func (d *zfsDriver) Capture(ctx context.Context, group []*capture) error {
	snapshots := map[string][]string{} // by zpool
	for _, c := range group {
		if err := d.flushMapped(c.pool, c.from); err != nil {
			return err
		}
		zpool := d.zpool(c.pool)
		snapshots[zpool] = append(snapshots[zpool], d.volume(c.pool, c.from)+copySnapshot(c.to))
	}
	for _, zpool := range slices.Sorted(maps.Keys(snapshots)) {
		if _, err := d.run(ctx, "zfs", append([]string{"snapshot"}, snapshots[zpool]...)...); err != nil {
			return err
		}
	}
	return nil
}

// CompleteCapture clones the ZFS snapshot that Capture has taken.
func (d *zfsDriver) CompleteCapture(ctx context.Context, c *capture) error {
	if err := d.ensureParent(ctx, c.pool, c.to); err != nil {
		return err
	}
	if err := d.consumeSnapshot(ctx, c.pool, d.volume(c.pool, c.from)+copySnapshot(c.to), c.to, d.clone); err != nil {
		return err
	}
	return d.finish(ctx, c.pool, c.to)
}

// flushMapped hands the pages that programs have changed through shared mappings to ZFS. Until their writeback they are only in
// the page cache, also after the program has exited, and a ZFS snapshot lacks them. Writeback also write-protects the pages, so
// the next store updates the file's change time, on which file deltas rely.
func (d *zfsDriver) flushMapped(p Pool, v Volume) error {
	if v.isBlock() || v.isReadOnly() {
		return nil
	}
	path := v.pathIn(d.mountpoint(p))
	if _, mounted, err := mountedAt(path); err != nil || !mounted {
		return err
	}
	return durable.SyncFS(path)
}

// A creator creates a volume from a ZFS snapshot.
type creator func(ctx context.Context, p Pool, snapshot string, to Volume) error

// fromSnapshot creates the volume to from a ZFS snapshot of from that lasts only as long as it is needed.
func (d *zfsDriver) fromSnapshot(ctx context.Context, p Pool, from, to Volume, create creator) error {
	snapshot := d.volume(p, from) + copySnapshot(to)
	if to.Kind == KindCustom {
		snapshot += rand.Text()
	}
	if err := d.flushMapped(p, from); err != nil {
		return err
	}
	if _, err := d.run(ctx, "zfs", "snapshot", snapshot); err != nil {
		return err
	}
	return d.consumeSnapshot(ctx, p, snapshot, to, create)
}

// consumeSnapshot creates a volume from a ZFS snapshot, and destroys that as soon as nothing depends on it.
func (d *zfsDriver) consumeSnapshot(ctx context.Context, p Pool, snapshot string, to Volume, create creator) error {
	err := create(ctx, p, snapshot, to)
	_, destroyErr := d.run(context.WithoutCancel(ctx), "zfs", "destroy", "-d", snapshot) // deferred while it has a clone
	return cmp.Or(err, destroyErr)
}

// clone creates a volume as a clone of a ZFS snapshot.
func (d *zfsDriver) clone(ctx context.Context, p Pool, snapshot string, to Volume) error {
	_, err := d.run(ctx, "zfs", createArgs(p, to, "clone", snapshot, d.volume(p, to))...)
	return err
}

// rebases reports whether a copy is to depend on the image of its source instead of the source itself.
func rebases(p Pool, to Volume) bool {
	return to.Kind == KindContainer && p.Config["zfs.clone_copy"] == "rebase"
}

// sendReceive is a script that sends the snapshot $1, incrementally from $2 unless that is empty, to the zfs command in
// the remaining arguments. The receiver fails if the sender does.
const sendReceive = `snapshot=$1 base=$2; shift 2; zfs send -L -c ${base:+-i "$base"} "$snapshot" | zfs "$@"`

// replicate creates a volume with the content of a ZFS snapshot that does not depend on that snapshot.
func (d *zfsDriver) replicate(ctx context.Context, p Pool, snapshot string, to Volume) (err error) {
	base, target := "", d.volume(p, to)
	if rebases(p, to) {
		if base, err = d.imageOf(ctx, snapshot); err != nil {
			return err
		}
	}
	size, _, err := parseTwoNumbers(d.property(ctx, snapshot, "referenced,guid"))
	if err == nil {
		err = reserve.FromContext(ctx).Spend(int64(size))
	}
	if err != nil {
		return err
	}
	args := append([]string{"-c", sendReceive, "sh", snapshot, base}, createArgs(p, to, "receive", "-u", target)...)
	if _, err := d.run(ctx, "sh", args...); err != nil {
		return err
	}
	_, name, _ := strings.Cut(snapshot, "@")
	return d.destroy(ctx, target+"@"+name)
}

// imageOf returns the image snapshot from which a snapshot descends, or "" if there is none.
func (d *zfsDriver) imageOf(ctx context.Context, snapshot string) (string, error) {
	dataset, _, _ := strings.Cut(snapshot, "@")
	switch origin, err := d.property(ctx, dataset, "origin"); {
	case err != nil || !strings.Contains(origin, "@"):
		return "", err
	case strings.HasSuffix(origin, imageSnapshot):
		return origin, nil
	default:
		return d.imageOf(ctx, origin)
	}
}
