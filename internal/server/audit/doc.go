// Package audit gets the requests that this member carries out into the cluster's audit log: who did what.
//
// The entry of a request travels with the commands that are proposed for it. So a change of the replicated state is
// never there without its entry, and costs no second commit. What no command carries is proposed by itself: a refusal,
// the end of an operation, a command in a container. While the cluster takes no changes such entries wait in memory, up
// to a limit. Those that have to be given up go to the daemon's log.
//
// The package knows nothing of HTTP, and never sees a value that a request sets, but to compare it.
package audit
