// Package lease is the protocol that lets the holder of a replica take over an instance whose owner has failed, without
// both being on the network at the same time.
//
// While the Row is armed, the owner is on the network only until a deadline, which it renews in either of two ways: by the
// holder's promise, which needs no quorum, or by a linearizable read of the Row, which needs no holder. Before a takeover
// the holder closes both ways: it records on disk that it gives no more promises, commits a claim, and waits until every
// earlier renewal has expired.
//
// Every change advances the Row's sequence number, and every command names the number that it expects. A delayed command
// therefore has no effect, and the number identifies a claim.
//
// The package is pure. Its callers supply the time, persist the fields that say so, and carry the messages. Safety depends
// only on monotonic clocks whose rates differ by less than Wait differs from Term: not on elections, wall clocks or the
// detection of failures.
package lease

import "time"

const (
	// RenewInterval is how often an owner renews.
	RenewInterval = 2 * time.Second
	// Term is how long a renewal lasts, counted from before the owner asks for it.
	Term = 15 * time.Second
	// Silence is how long nobody must have heard an owner before the holder claims its instance.
	Silence = 5 * time.Second
	// Wait is how long a claim must stand before the takeover.
	Wait = 18 * time.Second
)

// A Time is a reading of a member's monotonic clock, which must keep running while the host is suspended.
type Time = time.Duration
