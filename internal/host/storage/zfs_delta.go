package storage

import (
	"bufio"
	"context"
	"io"
	"strings"

	"incusd/internal/host/storage/delta"
)

// A snapshot of this package is a ZFS clone, so streams are those of its origin. A received snapshot is a clone of the received
// ZFS snapshot, which has the sender's GUID. Either end can therefore send the next increment.

func (d *zfsDriver) ConfinesDeltas() bool { return false }

// origin returns the ZFS snapshot with the content of a snapshot, or "" if that was filled with files.
func (d *zfsDriver) origin(ctx context.Context, p Pool, v Volume) (string, error) {
	origin, err := d.property(ctx, d.volume(p, v), "origin")
	if !strings.Contains(origin, "@") {
		return "", err
	}
	return origin, err
}

func (d *zfsDriver) BaseID(ctx context.Context, p Pool, v Volume) (string, error) {
	origin, err := d.origin(ctx, p, v)
	if origin == "" {
		return "", err
	}
	return d.property(ctx, origin, "guid")
}

// sendArgs returns the last arguments of zfs send, or nil if a snapshot has no origin. Without -L the receiver would split large
// blocks, and its increments would no longer fit the sender's base.
func (d *zfsDriver) sendArgs(ctx context.Context, p Pool, base *Volume, v Volume) ([]string, error) {
	to, err := d.origin(ctx, p, v)
	if to == "" {
		return nil, err
	}
	if base == nil {
		return []string{"-L", to}, nil
	}
	from, err := d.origin(ctx, p, *base)
	if from == "" {
		return nil, err
	}
	return []string{"-L", "-i", from, to}, nil
}

// CanSendDelta asks ZFS whether base is an ancestor of v, which it is not after the restore of an older snapshot.
func (d *zfsDriver) CanSendDelta(ctx context.Context, p Pool, base *Volume, baseID string, v Volume) (bool, error) {
	args, err := d.sendArgs(ctx, p, base, v)
	if args == nil || base == nil {
		return args != nil, err
	}
	if own, err := d.property(ctx, args[2], "guid"); err != nil || own != baseID {
		return false, err
	}
	_, err = d.run(ctx, "zfs", append([]string{"send", "-n", "-v"}, args...)...)
	return err == nil, ctx.Err() // after any failure a file delta is sent, which is only slower
}

func (d *zfsDriver) SendDelta(ctx context.Context, p Pool, base *Volume, v, _ Volume, w io.Writer) error {
	args, err := d.sendArgs(ctx, p, base, v)
	if err != nil {
		return err
	}
	return streamFrom(ctx, w, "zfs", append([]string{"send"}, args...)...)
}

func receivedSnapshot(work Volume) string { return "@received-" + work.ID }

// ReceiveDelta receives an increment as a clone of the base, which therefore stays as it is.
func (d *zfsDriver) ReceiveDelta(ctx context.Context, p Pool, base *Volume, work Volume, r io.Reader, _ delta.Limits) error {
	if err := d.ensureParent(ctx, p, work); err != nil {
		return err
	}
	stream := bufio.NewReader(r)
	if _, err := checkZFSBegin(stream, work.isBlock(), base != nil); err != nil {
		return err
	}
	args := []string{"-u", d.volume(p, work) + receivedSnapshot(work)}
	if base != nil {
		origin, err := d.origin(ctx, p, *base)
		if err != nil {
			return err
		}
		args = append([]string{"-o", "origin=" + origin}, args...)
	}
	write := func(w io.Writer) error { _, err := io.Copy(w, stream); return err }
	return streamInto(ctx, write, "zfs", createArgs(p, work, "receive", args...)...)
}

// Adopt renames work to a writable volume, so that its data count against its quota.
func (d *zfsDriver) Adopt(ctx context.Context, p Pool, work, to Volume, received bool) error {
	if to.Kind == KindSnapshot && !received {
		return d.CloneVolume(ctx, p, work, to)
	}
	if err := d.prepareCopy(ctx, p, work, to); err != nil {
		return err
	}
	var err error
	snapshot := d.volume(p, work) + receivedSnapshot(work)
	if to.Kind == KindSnapshot {
		err = d.clone(ctx, p, snapshot, to)
	} else {
		snapshot = d.volume(p, to) + receivedSnapshot(work)
		err = d.RenameVolume(ctx, p, work, to)
	}
	if err == nil && received {
		_, err = d.run(ctx, "zfs", "destroy", "-d", snapshot) // deferred while it has a clone
	}
	if err != nil {
		return err
	}
	return d.finishCopy(ctx, p, to)
}

// Unchanged is always false: only a snapshot makes ZFS account for the writes that it has buffered.
func (d *zfsDriver) Unchanged(context.Context, Pool, Volume, Volume) (bool, error) { return false, nil }
