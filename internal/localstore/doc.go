// Package localstore keeps the records that a member does not replicate: which local database (its copy of the replicated
// store) is in use, an unfinished join, the last known members, how far the log is known to be committed, the resources
// that it has created on this host, and its own configuration.
//
// It owns one bbolt file, <INCUS_DIR>/database/local.db, and a small file beside it for the commit hint. Each change is
// one transaction: after a crash all of it is there, or nothing. Open reads everything into memory. So reading never
// blocks and never fails, and damage is found at the start.
//
// The file is locked while it is open, so a second daemon with the same INCUS_DIR is refused. The package knows nothing
// of Raft, of configuration keys or of the network.
package localstore
