// Package lifecycle manages the local database, which is this server's copy of the replicated state.
//
// A server always has one database in use: a standalone server is a cluster of one. Current gives all services a stable
// handle to it. Lifecycle opens it, and replaces it when the server
//   - joins a cluster (join.go), or returns to one with its data (return.go),
//   - leaves one or is reset (removal.go, reset.go),
//   - was fenced by a recovery and rejoins the recovered cluster (fence.go),
//   - is restored from a backup (restore.go).
//
// Every replacement builds the new database in its own directory, and commits with one transaction of the local store.
// After a crash before that transaction the old database is in use and intact; after it, the new one. Open deletes every
// directory that the local store does not name.
//
// Locks are taken in this order: Lifecycle.resetting, the join lock (BlockJoins), Config.ConfigLock. Whoever replaces the
// database holds the join lock.
//
// The package knows nothing of HTTP or containers. Package raftstore implements a database, package join the join
// protocol, and package recovery the work on a stopped server's files.
package lifecycle
