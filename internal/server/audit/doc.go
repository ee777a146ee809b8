// Package audit gets the requests that this member carries out into the cluster's audit log: who did what.
//
// The entry of a request travels with the commands that are proposed for it. So a change of the replicated state is
// never there without its entry, and costs no second commit. What no command carries is proposed by itself: a refusal,
// the end of an operation, a command in a container. While the cluster takes no changes such entries wait in memory, up
// to a limit. Those that have to be given up go to the daemon's log.
//
// Every entry ends: see Recorder.EndAbandoned. Stored entries keep the names of their time, and Trace derives the later ones.
//
// The package knows nothing of HTTP. It records no value that a request sets, and no former value that may be secret.
package audit
