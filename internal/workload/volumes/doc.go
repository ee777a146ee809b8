// Package volumes works on the content of this member's custom volumes: file access, snapshots, restores and copies.
// Package entities creates, renames and deletes the volumes themselves.
//
// Invariants:
//
//   - Every operation holds the volume's lock, so a volume is neither renamed nor deleted under it. File sessions yield
//     to a rename, restore or deletion; all other operations make those wait, and then fail.
//   - Nothing writes to a volume while it is copied file by file: its containers are frozen, its file sessions are paused,
//     and no container can mount it.
//   - No container has a volume while its content is replaced.
//
// The package knows nothing of HTTP or authorization.
package volumes
