// Package delta computes and applies the difference between two directory trees or disk images.
//
// An index describes a tree: for each entry a digest of its metadata, and for each file a hash of every 16 KiB block. [Diff]
// compares a tree with the index of the receiver's tree, and writes a delta and a new index. The sender keeps that index
// for the next delta, or else the receiver computes one from its own tree. [Patch] applies the delta.
//
// A file is skipped unread only if its inode number, change time and size are those in the index, which a program cannot
// forge. Any other file is compared block by block at equal offsets, so a renamed file, or the part of a file after an
// insertion, is sent again.
//
// [Clone] copies an unchanging tree within one file system, and takes the equal files from another tree. A [Mirror] is the
// same copier for a tree that is in use.
//
// # Why not rsync
//
// rsync is not installed everywhere, and copies must work without it. It resolves paths by name as root, so a running
// container could redirect it with a symbolic link, and a hostile peer would talk to a large C parser. Its quick check trusts
// size and modification time, which a container controls, and it knows neither btrfs subvolumes nor a size limit. The Go
// implementations of its protocol lack hard links, extended attributes or ACLs.
//
// Here, both ends work relative to open directories and follow no symbolic link. The source may change during Diff, and a
// delta or an index may be hostile.
package delta
