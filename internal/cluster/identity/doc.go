// Package identity manages the certificates by which this server and its clients are known.
//
// Keys holds the server's own key pair, which members authenticate, and derives the cluster's key pair, which clients
// see, from the replicated state. Renewer replaces the server's pair before it expires, when an administrator supplies
// one, and when a standalone server's disk was cloned. TrustStore changes the list of trusted client certificates.
//
// The package owns server.crt, server.key, the other files server.*, cluster.crt and cluster.key in
// the state directory. A renewal may be interrupted at any step without locking the server out of its cluster. A member never
// generates a key pair to replace one that it has lost.
//
// The package knows nothing of listeners or of the database's lifecycle. Package membership rotates the cluster's key.
package identity
