// Package recovery works on the stores of a server whose daemon is stopped. It shows what the server's copy of the
// replicated state holds. It recovers a cluster that has lost the majority of its voters from one copy. It changes
// addresses while the cluster is not running. It also reads and writes backups.
//
// Each change takes effect by one transaction of the local store. Before that transaction everything is as it was,
// and the same command can be run again.
package recovery
