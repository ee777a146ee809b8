// Package images has the image files of this member, and says what is in them.
//
// An image is one file, or two: the metadata and the root file system. It is named by its fingerprint, the SHA-256 of
// these files. What the cluster knows of an image is in the replicated store; this package keeps the files, gets them
// from other members, servers and OCI registries, replaces images by newer builds, and unpacks them.
//
// Invariants:
//
//   - The files of an image are all there and complete, or there is nothing, whenever the host crashes.
//   - Files are compared with the fingerprint each time before they are used.
//   - Unpacking writes nothing outside the directory that it was given, whatever the image has in it.
//   - What a server sends is compared with the hash that it should have. A server that stops or breaks off keeps nobody waiting
//     for long.
//   - For restricted clients, no server with a private address is asked, unless an administrator has named it.
//   - Files are deleted only on request. An image that the database merely does not know is kept and reported; see ledger.
//
// The package knows nothing of HTTP requests of clients, of instances, or of storage pools.
package images
