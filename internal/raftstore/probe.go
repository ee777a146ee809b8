package raftstore

import (
	"context"
	"errors"
	"net"
	"sync"
	"time"

	"incusd/internal/base/wait"
	"incusd/internal/resolve"
	"incusd/internal/shared/pathmtu"
)

// ProbeRoundTrips is the number of round trips that Probe needs at most: three to connect, and the rest to find out why a
// handshake stalls.
const ProbeRoundTrips = 8

// probeAttempts is the number of overlapping attempts of a probe. TCP repeats a lost SYN only after a second, which is longer
// than the doctor waits.
const probeAttempts = 4

// probeStagger is the time between the starts of two attempts.
func probeStagger() Timeout { return Timeout{Least: 150 * time.Millisecond, RoundTrips: 2} }

// Probe opens a new connection to the member with that ID, in the same way as Raft does, and returns how long that
// took. If the other side accepted the connection but did not complete the opening, the error wraps a connectedError, and
// a *pathmtu.StallError if the opening stalled. It blocks for Timing.Call at most, or longer on a slow network.
func (s *Store) Probe(ctx context.Context, id string) (time.Duration, error) {
	ctx, cancel := Timeout{Least: s.cfg.Timing.Call, RoundTrips: ProbeRoundTrips}.Start(ctx, s.RoundTrip)
	defer cancel()
	began := time.Now()
	conn, err := s.dialWith(ctx, id, purposeCall, s.openMeasured)
	took := time.Since(began)
	if err != nil {
		return took, err
	}
	return took, conn.Close()
}

// openMeasured is Link.open that measures its round trips. Unlike openInTurn, it waits for no earlier handshake that hangs.
func (s *Store) openMeasured(link Link, ctx context.Context, peer Peer, purpose string) (*stream, error) {
	return resolve.ConnectMember(ctx, link.Names, peer.ID, peer.Address, func(ctx context.Context, address string) (*stream, error) {
		return s.openStaggered(ctx, func(ctx context.Context) (*stream, error) {
			return s.openAddressMeasured(ctx, link, peer, address, purpose)
		})
	})
}

// openStaggered starts overlapping calls of open, until one of them has ended. It returns a connection if any call has opened
// one, and otherwise the error of the call that has got furthest.
func (s *Store) openStaggered(ctx context.Context, open func(context.Context) (*stream, error)) (*stream, error) {
	attemptCtx, cancel := context.WithCancel(ctx)
	defer cancel()
	type result struct {
		st  *stream
		err error
	}
	results := make(chan result, probeAttempts)
	started := 0
	for started == 0 || started < probeAttempts && attemptCtx.Err() == nil {
		started++
		go func() {
			st, err := open(attemptCtx)
			results <- result{st, err}
			if ctx.Err() == nil { // otherwise the other calls must fail with the error of ctx
				cancel()
			}
		}()
		wait.Sleep(attemptCtx, probeStagger().At(s.RoundTrip()))
	}
	best := <-results
	for range started - 1 {
		switch r := <-results; {
		case r.err == nil && best.err == nil:
			r.st.Close()
		case r.err == nil, best.err != nil && ctx.Err() != nil && progressOf(r.err) > progressOf(best.err):
			best = r
		}
	}
	return best.st, best.err
}

// progressOf ranks the errors of attempts that have timed out, by how much they say about the cause.
func progressOf(err error) int {
	stall, stalled := errors.AsType[*pathmtu.StallError](err)
	switch {
	case stalled && stall.DropsLarge:
		return 3
	case stalled:
		return 2
	case errors.As(err, new(*connectedError)):
		return 1
	}
	return 0
}

func (s *Store) openAddressMeasured(ctx context.Context, link Link, peer Peer, address, purpose string) (*stream, error) {
	began := time.Now()
	raw, err := link.Dial(ctx, address)
	if err != nil {
		return nil, err
	}
	s.roundTrips.add(peer.ID, "connect", time.Since(began))
	return pathmtu.Handshake(ctx, raw, func(ctx context.Context, conn net.Conn, padding []string) (*stream, error) {
		padded := link
		padded.padding = padding
		sent := time.Now()
		// A proxy on the path accepts the connection at once, so only the first response shows the distance behind it.
		answered := sync.OnceFunc(func() { s.roundTrips.add(peer.ID, "handshake", time.Since(sent)) })
		stop := context.AfterFunc(ctx, func() { conn.SetDeadline(time.Now()) }) // ctx has no deadline that the hello could use
		defer stop()
		st, err := padded.handshake(ctx, &answeredConn{conn, answered}, peer, purpose)
		if err != nil && ctx.Err() != nil {
			return nil, &connectedError{peer.Address, ctx.Err()}
		}
		return st, err
	})
}

// An answeredConn calls answered whenever it has received something.
type answeredConn struct {
	net.Conn
	answered func()
}

func (c *answeredConn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	if n > 0 {
		c.answered()
	}
	return n, err
}
