// Package controller has the machinery that the daemon's services share.
//
//   - An Env gives a service the replicated store, the clock, the log and the failpoints.
//   - A Loop repeats a reconciliation whenever the state changes, a Signal arrives or a retry is due.
//   - A Queue runs the long jobs that a Loop finds, each in its own goroutine.
//   - Env.Await blocks a request until the local view meets a condition.
//
// Reconciliation is level-triggered: a pass compares the whole desired state with the observed one, so it is harmless
// when passes are repeated, or when several changes are merged into one pass.
//
// The package knows no resource type.
package controller
