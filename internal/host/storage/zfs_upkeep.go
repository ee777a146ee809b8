package storage

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"incusd/internal/base/durable"
)

func (d *zfsDriver) DiskState(kernel kernelFiles, p Pool) (active bool, stopped string) {
	state := kernel.zpoolState(d.zpool(p))
	if slices.Contains([]string{"SUSPENDED", "FAULTED", "UNAVAIL"}, state) {
		stopped = fmt.Sprintf("the zpool '%s' is %s", d.zpool(p), state)
	}
	return state != "", stopped
}

func (d *zfsDriver) AddDisks(ctx context.Context, p Pool, stack *diskStack) {
	out, _ := d.run(ctx, "zpool", "list", "-H", "-P", "-v", "-o", "name", d.zpool(p)) // without devices, only its state counts
	for _, vdev := range strings.Fields(out) {
		if isBlockDevice(vdev) && filepath.IsAbs(vdev) {
			stack.addPath(vdev)
		} else if filepath.IsAbs(vdev) {
			stack.addLoopFile(vdev)
		}
	}
}

// Flush commits what has been written to a zpool; syncfs would only write it to the intent log. If target is a zvol, ZFS
// has not yet seen the data in its page cache.
func (d *zfsDriver) Flush(ctx context.Context, p Pool, target string) error {
	if info, err := os.Stat(target); err == nil && !info.IsDir() {
		if err := durable.Sync(target); err != nil {
			return err
		}
	}
	_, err := d.run(ctx, "zpool", "sync", d.zpool(p))
	return err
}

// Maintain destroys what failed or interrupted deletions and rounds have left.
func (d *zfsDriver) Maintain(ctx context.Context, m *Manager, p Pool) {
	if !m.upkeep.begin(p) {
		return
	}
	var problems []Problem
	err := m.usePool(ctx, p, func(driver) (err error) {
		problems, err = m.examine(ctx, d, p)
		return err
	})
	m.upkeep.finish(p, problems, err != nil) // an unavailable pool has its own warning
}

// examine sweeps a pool and returns its problems. It fails if it should be repeated soon.
func (m *Manager) examine(ctx context.Context, d *zfsDriver, p Pool) (problems []Problem, err error) {
	uncloned, sweepErr := d.Sweep(ctx, p)
	if sweepErr != nil {
		first, _, _ := strings.Cut(sweepErr.Error(), "\n")
		problems = append(problems, Problem{
			Kind: CleanupFailed, PoolID: p.ID,
			Cause:  fmt.Sprintf("deleted volumes still take space in the storage pool %q: %s", p.Name, first),
			Remedy: "release any hold (zfs holds, zfs release); the deletion is retried every minute",
		})
	}
	for _, snapshot := range uncloned {
		m.sweepCapture(ctx, d, p, snapshot)
	}
	version, err := d.unsafeEncryption(ctx, p)
	if version != "" {
		problems = append(problems, Problem{
			Kind: UnsafeEncryption, PoolID: p.ID,
			Cause: fmt.Sprintf("the storage pool %q is encrypted, and with the ZFS module %s copies, moves and replication "+
				"can corrupt its snapshots", p.Name, version),
			Remedy: "upgrade to ZFS 2.2.8, 2.3.3 or later and reboot, unless your distribution has backported the fix of OpenZFS issue 12014",
		})
	}
	return problems, errors.Join(sweepErr, err)
}

// sweepCapture destroys a ZFS snapshot without clones if a crash has left it of a checkpoint or a temporary volume. No later
// request names those.
func (m *Manager) sweepCapture(ctx context.Context, d *zfsDriver, p Pool, snapshot string) {
	_, id, _ := strings.Cut(snapshot, copySnapshot(SnapshotVolume("")))
	_, inUse := m.temporary.Load(id)
	var err error
	switch checkpoint := SnapshotVolume(id); {
	case inUse:
	case checkpoint.Chain() != "":
		err = m.sweepVolume(ctx, d, p, checkpoint.staging())
	case strings.HasPrefix(id, temporaryPrefix):
		err = m.deleteVolume(ctx, d, p, Volume{Kind: kindTemporary, ID: id})
	}
	if err != nil {
		m.cfg.Log.Warn("destroying an unused ZFS snapshot failed", "pool", p.Name, "snapshot", snapshot, "err", err)
	}
}
