// Package catalog makes a member's storage pools describe themselves, and recovers instances and custom volumes from them.
//
// [Service.Run] copies the rows of this member's instances, volumes, snapshots and pools into records in the pools, and reports data
// that the database does not know. [Service.Scan], [Service.Import] and [Service.Discard] act on that data at an
// administrator's request.
//
// Invariants:
//
//   - No request waits for a record. A record follows its row within moments, and a failed write is retried.
//   - A record belongs to a volume, not to an instance, and is removed only after its volume. A database that is older than
//     the pool therefore cannot overwrite the record of a volume that it does not know.
//   - Only Discard deletes a volume or stops a container.
//   - Each pool, volume and instance is imported by one command, so an interrupted import is completed by repeating it.
//   - An instance of another member is never claimed.
//
// The package knows nothing of HTTP or authorization.
package catalog
