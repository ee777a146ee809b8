// Package fsmagic has the file system types of statfs(2) that golang.org/x/sys/unix lacks.
//
// It must contain only constants, because the comparison of volumes imports it, and may share no code with the transfers.
package fsmagic

// ZFS is the type that OpenZFS reports.
const ZFS = 0x2fc12fc1
