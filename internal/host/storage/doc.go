// Package storage manages the storage pools and volumes of this host.
//
// A [Manager] validates, locks, stages and syncs; a driver for each type of pool does the rest, behind the interfaces
// in driver.go. A [Volume] is a custom volume, a container's root volume, an unpacked image or a snapshot, and most
// operations take any of these kinds. A pool unpacks each image once and clones container volumes from it. The schema
// defines the keys of pools and volumes, and which of them are member-specific.
//
// A snapshot is a read-only volume that is named by an ID and does not depend on its source. Renaming, restoring or
// deleting a volume therefore never affects a snapshot; the caller records which volume each belongs to.
//
//   - [Manager.CreateSnapshots] takes them, [Manager.DeleteVolume] deletes one, and [Manager.Snapshots] lists them.
//   - [Manager.ReadVolume] reads one.
//   - [Manager.CloneVolume] turns one into a new volume, which is how a container is restored.
//     [Manager.RestoreVolume] restores a custom volume in place.
//   - [Manager.CreateVolume] and [Manager.CreateBlockVolume] import one.
//   - [Manager.SendNative] and [Manager.ReceiveNative] handle a volume with its snapshots in an optimized archive.
//
// Volumes that may be in use are captured in one way, which capture.go has: by [Manager.Capture] for a reader, by
// [Manager.CreateSnapshots] as snapshots, by [Manager.CopyVolume] as a new volume, and by [Manager.Send] for a transfer.
//
// [Manager.Send] and [Manager.Receive] transfer volumes with their snapshots between any two pools, incrementally. Repeated rounds
// leave checkpoints, which [Manager.ActivateCheckpoint] turns into volumes and [Manager.DeleteCheckpoints] deletes. Package link
// frames their connection, and package delta has the file-level delta and the reasons against rsync.
//
// These invariants hold:
//
//   - Neither creating nor deleting a pool or volume removes or overwrites data that existed before it.
//   - A pool is not deleted while it has container volumes, custom volumes or snapshots. Only derived data, which are
//     unpacked images, temporary volumes, checkpoints and the records of missing volumes, are ever removed without a
//     request that names them.
//   - A failed creation is rolled back, which deletes only what it has created.
//   - Only a successful listing shows that something does not exist; a failed command never does.
//   - Deletion is idempotent, and also removes the remains of an interrupted creation.
//   - A change is durable when its method returns.
//   - A driver that lacks tools, kernel support or privileges reports that and changes nothing.
//
// Every pool has a marker with its ID and its owner's: a file in the root of a directory or file system, an LVM tag, a
// ZFS property, or a hard link to a loop file. The driver writes the marker first and removes it last, and touches only
// what has the marker. Therefore:
//
//   - Two pools never share a location.
//   - Nothing is written or removed below the mount point of a missing disk.
//   - The remains of a crash have the marker, or are empty and have the pool's ID in their name. Deletion finds both.
//
// A pool also stores a record about itself and each volume; see [Manager.WriteRecords]. [Manager.OpenPool] finds a pool by
// its marker alone. Together they allow a recovery without the database.
//
// [Manager.ProbePool] checks a pool with a synced write, and tells a failed disk from a full or slow one.
//
// The tests run dir and btrfs for real, and LVM and ZFS against fakes of their tools. test/vm runs the conformance suite
// on all four real drivers.
//
// The package knows nothing of clusters, other members or authorization.
package storage
