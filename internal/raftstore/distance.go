package raftstore

import (
	"context"
	"slices"
	"sync"
	"time"

	"golang.org/x/sys/unix"
)

// The distance of two members is the shortest round trip between them. Load and packet loss lengthen most round trips, but
// hardly all of them.

// LANDistance is the longest distance between members that count as being on one LAN.
const LANDistance = 10 * time.Millisecond

const (
	// distanceSamples is the number of heartbeats that a distance needs.
	distanceSamples = 20
	// The kernel measures without the delays of a busy daemon, but only as far as a TCP proxy, and it remembers a shorter path for
	// minutes. So its figure is ignored once overrulingSamples heartbeats in a row have taken longer than overrulingDistance.
	overrulingSamples  = 100
	overrulingDistance = 50 * time.Millisecond
	// distanceCalls is the number of calls with which a follower measures a distance.
	distanceCalls = 5
)

// Distance returns the distance from this leader to a member. measured is false if the member is silent, or has answered too few
// heartbeats in this term.
func (s *Store) Distance(id string) (distance time.Duration, measured bool) {
	t := s.transport
	t.mu.Lock()
	answers, last := t.contact(id).answers, t.contact(id).last
	t.mu.Unlock()
	if answers == nil || time.Since(last) > quietFactor*s.timing().Election {
		return 0, false
	}
	return distanceOf(answers.latest(overrulingSamples), func() time.Duration { return s.kernelDistance(id) })
}

// distanceOf combines the round trips of heartbeats, the newest first, with the kernel's figure, which is 0 if there is none.
func distanceOf(heartbeats []time.Duration, kernel func() time.Duration) (distance time.Duration, measured bool) {
	if len(heartbeats) < distanceSamples {
		return 0, false
	}
	distance = slices.Min(heartbeats[:distanceSamples])
	if distance <= LANDistance || len(heartbeats) >= overrulingSamples && slices.Min(heartbeats) > overrulingDistance {
		return distance, true
	}
	if shortest := kernel(); shortest > 0 {
		distance = min(distance, shortest)
	}
	return distance, true
}

// kernelDistance returns the shortest round trip that TCP has measured on the open connections with a peer; 0 if there is none.
func (s *Store) kernelDistance(peer string) (shortest time.Duration) {
	for _, conn := range s.conns.all() {
		if conn.peer != peer {
			continue
		}
		withSocket(conn, func(fd int) {
			info, err := unix.GetsockoptTCPInfo(fd, unix.IPPROTO_TCP, unix.TCP_INFO)
			if err != nil || info.Min_rtt == 0 {
				return
			}
			if measured := time.Duration(info.Min_rtt) * time.Microsecond; shortest == 0 || measured < shortest {
				shortest = measured
			}
		})
	}
	return shortest
}

// latest returns up to n times, the newest first.
func (w *recentTimes) latest(n int) []time.Duration {
	w.mu.Lock()
	defer w.mu.Unlock()
	took := make([]time.Duration, 0, n)
	for back := 1; back <= n; back++ {
		if s := w.ring[(w.next-back+keptTimes)%keptTimes]; !s.at.IsZero() {
			took = append(took, s.took)
		}
	}
	return took
}

// VoterDistances has another member measure its distances to the other voters, and returns those of the voters that have
// answered. They rest on few samples, so they may be too long. It blocks for Timing.Call at most.
func (s *Store) VoterDistances(ctx context.Context, id string) ([]time.Duration, error) {
	var reply []time.Duration
	if err := s.call(ctx, id, "VoterDistances", &struct{}{}, &reply); err != nil {
		return nil, err
	}
	return reply, nil
}

// VoterDistances answers the leader.
func (c *calls) VoterDistances(_ *struct{}, reply *[]time.Duration) error {
	if err := c.known(); err != nil {
		return err
	}
	s := c.store
	ctx, cancel := context.WithTimeout(s.ctx, s.cfg.Timing.Call/2)
	defer cancel()
	var mu sync.Mutex
	var wg sync.WaitGroup
	for _, id := range s.voters() {
		if id == s.cfg.ID {
			continue
		}
		wg.Go(func() {
			if took := s.timeCalls(ctx, id); len(took) > 0 {
				mu.Lock()
				defer mu.Unlock()
				*reply = append(*reply, slices.Min(took))
			}
		})
	}
	wg.Wait()
	return nil
}

// timeCalls returns the durations of up to distanceCalls calls to a member. It stops at the first failure.
func (s *Store) timeCalls(ctx context.Context, id string) (took []time.Duration) {
	for range distanceCalls {
		began := time.Now()
		if s.call(ctx, id, "Term", &struct{}{}, &TermReply{}) != nil {
			break
		}
		took = append(took, time.Since(began))
	}
	return took
}
