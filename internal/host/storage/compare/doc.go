// Package compare checks that a copy of a directory tree or a disk image equals its source, which may be on another host.
//
// The source's end calls [Run], and the copy's end [Serve]. They work in batches of entries:
//
//  1. Both ends list their entries in the same order. Run compares names, types, owners, modes, sizes, modification times,
//     device numbers and hard links.
//  2. Both ends inspect the entries that are not [Known] to be equal: extended attributes, the targets of symbolic links, and
//     content. Only checksums cross the network. The copy is read from its disk, not from the page cache.
//
// A comparison of a later state of the two trees therefore reads only what has changed on either end. Every difference comes from
// a fresh read, so outdated knowledge never causes a false alarm.
//
// The package exists to find the mistakes of the code that transfers data. It must share no code with that, and imports only
// the constants of fsmagic from this project. It follows no symbolic link below the top, and the other end may be hostile.
package compare
