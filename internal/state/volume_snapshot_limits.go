package state

import (
	"incusd/api"
	"incusd/internal/shared/textfmt"
)

const (
	// MaxSnapshots bounds the snapshots of one instance or volume, and MaxSnapshotBytes their configuration together.
	MaxSnapshots     = 5000
	MaxSnapshotBytes = 32 << 20
	// MaxAllSnapshots and MaxAllSnapshotBytes do the same for the whole cluster.
	MaxAllSnapshots     = 100000
	MaxAllSnapshotBytes = 256 << 20
)

const restrictedSnapshots = "restricted.snapshots"

// PermitSnapshots checks n additional snapshots of a parent of that size against a project's rules. It is a pre-check; the
// commands check again.
func (v *View) PermitSnapshots(project, pool string, size int64, n int) error {
	if n > MaxSnapshots {
		return api.Errorf(api.TooMany, "There are %d snapshots, the limit is %d", n, MaxSnapshots).WithHint("delete some of them first")
	}
	return v.read().permitSnapshots(project, pool, size, n)
}

// permitSnapshots counts each snapshot with the full size of its parent. A snapshot holds that much at once on a dir pool,
// and on the others once the parent has been overwritten.
func (tx *readTx) permitSnapshots(project, pool string, size int64, n int) error {
	p, ok := projectOf(tx.Txn, project)
	switch {
	case n == 0 || !ok || !p.hasRules():
		return nil
	case p.restricted() && p.Config[restrictedSnapshots] != allow:
		return forbidden("Project %q doesn't allow for snapshot creation", project).
			WithHint("an administrator can allow it: incus project set %s %s=allow", project, restrictedSnapshots)
	case size == 0 && (p.Config[limitDisk] != "" || p.Config[limitPool+pool] != ""):
		return api.Errorf(api.ProjectLimit, "Project %q limits disk space, so only a disk with a size can have snapshots", project).
			WithHint("set the size of the volume or root disk first")
	}
	now := func(on string) usage { return usageIn(tx.Txn, project, on) }
	err := tx.permit(p, inventory{others: now}, p, inventory{others: func(on string) usage {
		if on != "" && on != pool {
			return now(on)
		}
		return now(on).withSnapshots(size, n)
	}})
	if err != nil {
		return api.AsError(err).
			WithHint("each snapshot counts with the full size of its disk, %s; delete snapshots, or ask an administrator to raise the limit",
				textfmt.TruncatedSize(size))
	}
	return nil
}

// adoptedSize returns what a snapshot that was taken elsewhere counts. It may hold more than a parent that has shrunk since.
func adoptedSize(p Subject, size int64) int64 {
	if p.Size == 0 {
		return 0
	}
	return max(p.Size, size)
}

// withSnapshots returns u with n more snapshots of one size. n may be negative.
func (u usage) withSnapshots(size int64, n int) usage {
	u.size = u.size.plus(size, n)
	u.snapshotSize = u.snapshotSize.plus(size, n)
	return u
}

// checkSnapshotBounds rejects additional rows and bytes that exceed the bounds of the table.
func (tx *readTx) checkSnapshotBounds(p Subject, rows, bytes int) error {
	var err *api.Error
	switch total := snapshotTotalOf(tx.Txn, p.ID); {
	case total.rows+rows > MaxSnapshots:
		err = api.Errorf(api.TooMany, "The %s has %d snapshots, which is the limit", p, MaxSnapshots)
	case snapshotTable.size(tx.counts)+rows > snapshotTable.limit:
		err = api.Errorf(api.TooMany, "There are %d snapshots, which is the limit", MaxAllSnapshots)
	case total.bytes+bytes > MaxSnapshotBytes:
		err = api.Errorf(api.TooLarge, "The configuration in the snapshots of %s would exceed %s",
			p, textfmt.TruncatedSize(MaxSnapshotBytes))
	case tx.counts.snapshotBytes+bytes > MaxAllSnapshotBytes:
		err = api.Errorf(api.TooLarge, "The configuration in all snapshots would exceed %s",
			textfmt.TruncatedSize(MaxAllSnapshotBytes))
	default:
		return nil
	}
	return err.WithHint("delete old snapshots, and set snapshots.expiry so that new ones expire")
}
