package storage

import (
	"context"
	"crypto/rand"
	"fmt"
	"time"

	"golang.org/x/sys/unix"

	"incusd/internal/host/storage/delta"
)

// The kernel sets the change time of a file before it stores the data. A snapshot can therefore have a file's last change time
// without its last data, and a reader that skips the files with a known change time would never get those data.
//
// A store to a mapped page that is already dirty sets no change time at all. Every snapshot writes such pages out, which makes the
// next store to each of them fault, and set the change time. Only the files that have changed near the snapshot are in doubt.

// defaultFaultMargin is how long before a snapshot a change time is still in doubt. A page fault sets it and may then wait for a
// busy disk, without a lock on which a snapshot could wait.
const defaultFaultMargin = 10 * time.Second

// defaultWritebackMargin replaces defaultFaultMargin on a pool with Features.BuffersMappings. Early releases of OpenZFS 2.2 skip a
// mapped page in a flush while the pool is busy, and report no error. That page reaches the snapshots only with the kernel's periodic
// writeback, which by default tries it about every 30 seconds.
const defaultWritebackMargin = 10 * time.Minute

// awaitWrites sets c.asOf for a snapshot that is about to be taken. After a failure, no change time of the snapshot is trusted.
func (m *Manager) awaitWrites(ctx context.Context, c *capture) {
	if c.from.isBlock() {
		return
	}
	begun := time.Now()
	if c.driver.Features(c.pool).TearsWrites {
		dir, err := m.openContent(ctx, c.driver, c.pool, c.from)
		if err != nil || delta.AwaitWrites(ctx, dir) != nil {
			return
		}
	}
	c.asOf = begun
}

// history returns the Captured.History of a capture that is mounted at dir.
func (m *Manager) history(ctx context.Context, c *capture, dir string) string {
	if c.inPlace || c.from.isBlock() {
		return "copy" // all its change times are new
	}
	// A restore or a move may bring back the files of a snapshot that lacked some data. On btrfs and ZFS, it gives the volume
	// another file system ID. A thin snapshot may have the ID of its origin, as ext4 derives that from the UUID, but it lacks no
	// data: the device mapper freezes the file system, which completes all writes and write-protects all mapped pages.
	var filesystem unix.Statfs_t
	source, err := m.openContent(ctx, c.driver, c.pool, c.from)
	if err != nil || c.asOf.IsZero() || unix.Statfs(source, &filesystem) != nil {
		return rand.Text()
	}
	margin := m.faultMargin
	if c.driver.Features(c.pool).BuffersMappings {
		margin = m.writebackMargin
	}
	if err := delta.Restamp(ctx, dir, c.asOf.Add(-margin)); err != nil { // a file may be immutable, or the pool full
		m.cfg.Log.Info("cannot mark the recently changed files of a capture; backups read all files",
			"pool", c.pool.Name, "volume", c.from.Key(), "err", err)
		return rand.Text()
	}
	return fmt.Sprint(volumeLockKey(c.pool, c.from), filesystem.Fsid)
}
