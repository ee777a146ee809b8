// Package controller has the machinery that the daemon's services share.
//
// An Env gives a service the replicated store, the clock, the log and the failpoints.
//
// The package knows no resource type, and decides nothing about one.
package controller
