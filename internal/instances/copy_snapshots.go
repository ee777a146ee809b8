package instances

import (
	"context"
	"fmt"
	"io"

	"incusd/api"
	"incusd/internal/migration"
	"incusd/internal/snapshots"
	"incusd/internal/state"
	"incusd/internal/storage"
)

// permitCopiedSnapshots checks n more snapshots of a copy against its project's rules, before any work is done.
func (h *host) permitCopiedSnapshots(view *state.View, i *state.Instance, n int) error {
	root, err := h.rootVolume(view, i)
	if err != nil || n <= 0 {
		return err
	}
	size, _ := api.ParseSize(root.volume.Config["size"])
	if err := view.PermitSnapshots(i.Project, root.pool.Name, size, n); err != nil {
		refusal := api.AsError(err)
		return refusal.WithHint("leave out the snapshots with --instance-only, or: %s", refusal.Hint)
	}
	return nil
}

// snapshotRow returns the row for the copy of a snapshot, which has none of the source's identity.
func (c *copySource) snapshotRow(snap *state.Snapshot, i *state.Instance, target rootVolume) state.Snapshot {
	row, then, settings := snapshots.CopyOf(snap), snap.Of(i), *snap.Instance
	then.Config = state.WithoutVolatile(then.Config)
	setConfig(then, map[string]string{"volatile.base_image": snap.Config["volatile.base_image"], "volatile.apply_template": "copy"})
	moveRootDisk(c.view, then, target.pool.Name)
	row.Config, settings.Devices, row.Instance = then.Config, then.Devices, &settings
	return row
}

// copyWithSnapshots creates the root volume and the snapshots of i, which is being created.
func (c *copySource) copyWithSnapshots(ctx context.Context, i *state.Instance) error {
	target, err := c.rootVolume(c.view, i)
	if err != nil {
		return err
	}
	sources := c.view.Snapshots(c.row.ID)
	rows := make([]state.Snapshot, len(sources))
	for n, snap := range sources {
		rows[n] = c.snapshotRow(snap, i, target)
	}
	if err := c.cfg.Snapshots.AddInitial(ctx, i.ID, rows, nil); err != nil {
		return err
	}
	if err := c.copyTo(ctx, nil, i); err != nil { // first, because that releases the source
		return err
	}
	for n, snap := range sources {
		err := c.transferSnapshot(ctx, snap, target.pool, target.volume.Snapshot(rows[n].ID))
		if err != nil && c.wasDeleted(ctx, snap) {
			err = c.cfg.Snapshots.Delete(ctx, state.SnapshotParent{ID: i.ID, Pool: target.pool.Name}, &rows[n], nil)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// refreshSnapshots carries out the result of snapshots.PlanRefresh. Each snapshot is complete or absent after a failure.
func (c *copySource) refreshSnapshots(ctx context.Context, id string, missing, outdated []*state.Snapshot, by *api.EventRequestor) error {
	view, i, err := c.findOwned(ctx, id)
	if err != nil {
		return err
	}
	target, err := c.rootVolume(view, i)
	if err != nil {
		return err
	}
	parent, _ := view.SnapshotParent(id)
	for _, snap := range outdated {
		if err := c.cfg.Snapshots.Delete(ctx, parent, snap, by); err != nil && !c.wasDeleted(ctx, snap) {
			return err
		}
	}
	for _, snap := range missing {
		row := c.snapshotRow(snap, i, target)
		err := c.cfg.Snapshots.Add(ctx, parent, row, by, func() error { return c.transferSnapshot(ctx, snap, target.pool, target.volume.Snapshot(row.ID)) })
		if err != nil && !c.wasDeleted(ctx, snap) {
			return err
		}
	}
	return nil
}

// wasDeleted reports whether a snapshot alone has been deleted or has expired since it was listed.
func (c *copySource) wasDeleted(ctx context.Context, snap *state.Snapshot) bool {
	view, _, err := c.find(ctx, snap.Parent)
	if err != nil {
		return false
	}
	now, ok := view.Snapshot(snap.ID)
	return !ok || now.Phase == state.SnapshotDeleting
}

// transferSnapshot creates a volume or a snapshot from a snapshot of the source.
func (c *copySource) transferSnapshot(ctx context.Context, snap *state.Snapshot, pool storage.Pool, target storage.Volume) error {
	err := c.transfer(ctx, snap, pool, target)
	if c.lock != nil {
		err = c.cfg.Snapshots.Explain(ctx, snap, err)
	}
	if err != nil {
		return fmt.Errorf("copy the snapshot %s/%s: %w", c.row.Name, snap.Name, err)
	}
	return nil
}

// Send streams a snapshot of an instance of this member to the member that copies it.
func (s Snapshots) Send(ctx context.Context, instance, id string, to io.Writer) error {
	return s.read(ctx, instance, id, func(_ *state.Instance, pool storage.Pool) error {
		return s.cfg.Volumes.SendVolume(ctx, pool, storage.SnapshotVolume(id), migration.TimeoutWriter(to, func() {}), nil)
	})
}
