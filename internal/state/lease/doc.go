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
// The Row has the Timeout from which the periods derive, and the owner never renews for a longer one. The owner therefore
// applies a shorter Timeout before it proposes it, and a longer one only after it has seen it in the Row.
//
// The package is pure. Its callers supply the time, persist the fields that say so, and carry the messages. Safety depends
// only on monotonic clocks whose rates differ by less than Wait differs from Term: not on elections, wall clocks or the
// detection of failures.
package lease

import "time"

// A Time is a reading of a member's monotonic clock, which must keep running while the host is suspended.
type Time = time.Duration
