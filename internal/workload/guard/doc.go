// Package guard renews the leases of the protected instances on one host, and enforces their expiry.
//
// The guard is a process of its own, so that a dead or hung daemon costs no lease. It has no replica and no port: the
// daemon gives it the rows, the peers and the server's key, and it asks other members over HTTPS. It is the only writer of
// the fences and of the owner's lease records.
//
// Safety does not depend on the guard running: the kernel closes a fence whose deadline has passed. The guard adds the
// freeze, and renews without waiting for the disk. It never kills a container, and proposes nothing.
package guard
