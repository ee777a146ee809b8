package raftstore

import (
	"context"
	"sync"
	"time"

	"incusd/internal/base/wait"
)

const (
	// roundTripAge is how long a measured round trip counts.
	roundTripAge = 10 * time.Second
	// maxRoundTrip limits the timeouts that follow the round trips.
	maxRoundTrip = time.Second
	// readRoundTrips is how many round trips a linearizable read may take on a follower: two for the round that it has just
	// missed, two for its own, and the rest for the entries that it must apply.
	readRoundTrips = 8
)

// roundTrips has the latest round trips between members. A member that does not answer has none, so it extends no timeout.
type roundTrips struct {
	mu     sync.Mutex
	latest map[roundTripSource]sample
	// ofLeader is the leader's RoundTrip, as of its last notice. An idle follower measures nothing by itself.
	ofLeader time.Duration
}

// A roundTripSource is a kind of exchange with one member.
type roundTripSource struct{ member, exchange string }

func (r *roundTrips) add(member, exchange string, took time.Duration) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.latest == nil {
		r.latest = make(map[roundTripSource]sample)
	}
	r.latest[roundTripSource{member, exchange}] = sample{time.Now(), took}
}

func (r *roundTrips) learn(ofLeader time.Duration) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.ofLeader = ofLeader
}

// RoundTrip returns the longest current round trip between members that this member or its leader has measured, up to a
// second. It returns 0 if there is no measurement.
func (s *Store) RoundTrip() time.Duration {
	leads, now, r := s.IsLeader(), time.Now(), &s.roundTrips
	r.mu.Lock()
	defer r.mu.Unlock()
	if leads {
		r.ofLeader = 0
	}
	longest := r.ofLeader
	for source, measured := range r.latest {
		if now.Sub(measured.at) > roundTripAge {
			delete(r.latest, source)
		} else {
			longest = max(longest, measured.took)
		}
	}
	return min(longest, maxRoundTrip)
}

// A Timeout limits an exchange between members: to Least on a fast network, and to so many RoundTrips on a slow one.
type Timeout struct {
	Least      time.Duration
	RoundTrips int
}

// At returns the timeout for a network with that round trip.
func (t Timeout) At(roundTrip time.Duration) time.Duration {
	return max(t.Least, time.Duration(t.RoundTrips)*roundTrip)
}

// Start returns a context that ends after the timeout. It follows roundTrip while it runs, because the exchange itself may be
// the first to measure a slow link.
func (t Timeout) Start(ctx context.Context, roundTrip func() time.Duration) (context.Context, context.CancelFunc) {
	return wait.WithTimeoutFunc(ctx, func() time.Duration { return t.At(roundTrip()) })
}
