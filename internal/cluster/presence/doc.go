// Package presence keeps the cluster's record of this running member accurate.
//
// Announcer changes the member's address, and retries until the cluster knows the configured one. ClearStopping tells
// the cluster that a restarted member is no longer stopping.
//
// A clone of a member's host has the member's key, store and name, and would vote in its place. The server that answers
// at the address in the member's row is the member. CloneDetector excludes any other from the cluster, and Announcer
// consults it before every announcement, so a clone cannot take over a running member's address.
//
// The package speaks only for this member. Package membership has the commands and the leader's side.
package presence
