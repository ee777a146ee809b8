// Package snapshots creates, deletes, schedules and expires the snapshots of this member's instances and custom volumes.
//
// Invariants:
//
//   - A row exists before and after its data. Data is deleted only if its row, or its parent's, says so, or if it is incomplete.
//   - An interrupted creation is completed if its data is complete, and undone otherwise. A database that is older than the
//     pool therefore never causes the deletion of a snapshot that was acknowledged.
//   - A scheduled run counts when its snapshot is complete, and only one can be in progress.
//
// The callers lock and freeze the parents, and write the data. The package knows nothing of HTTP or containers.
package snapshots
