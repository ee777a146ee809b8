package resolve

import (
	"context"
	"errors"
	"io"
	"net"
	"net/netip"
	"slices"
	"time"
)

// attemptDelay is how long an attempt to connect runs before the next address is tried beside it, as in RFC 8305.
const attemptDelay = 250 * time.Millisecond

// An OpenFunc connects to host:port, and returns when the expected server has proved its key there. It must limit its own
// duration, and may be called concurrently. An error with a method Authenticated that returns true is a refusal by the
// expected server: it verifies the address like a connection.
type OpenFunc[C io.Closer] func(ctx context.Context, address string) (C, error)

// Connect opens a connection to the member at address. For a host name it tries the verified IP address first, and asks the
// resolver only if that fails or is slow. The address of the connection becomes the verified one. If all addresses fail,
// Connect returns the error of the first, and does not wait for a slow resolver. If it knows none, it fails with a
// *net.DNSError.
func Connect[C io.Closer](ctx context.Context, c *Cache, address string, open OpenFunc[C]) (C, error) {
	name := Name(address)
	if c == nil || name == "" {
		return open(ctx, address)
	}
	r := newRace(ctx, address, open)
	defer r.stop()
	if verified := c.get(name).Verified; verified.IsValid() {
		r.try(verified)
	}
	r.tryResolved(c, name)
	return r.verify(c, name)
}

// Follow resolves the name in address again. If the answer lacks the verified IP address, Follow verifies the answer, so
// that the cache has a member's new address before the old one fails.
func Follow[C io.Closer](ctx context.Context, c *Cache, address string, open OpenFunc[C]) {
	name := Name(address)
	if c == nil || name == "" {
		return
	}
	e, err := c.refresh(ctx, name)
	if err != nil || len(e.Answer) == 0 || slices.Contains(e.Answer, e.Verified) {
		return
	}
	r := newRace(ctx, address, open)
	defer r.stop()
	r.try(e.Answer...)
	if conn, err := r.verify(c, name); err == nil {
		conn.Close()
	}
}

// A DialFunc opens a connection, as net.Dialer.DialContext does.
type DialFunc = func(ctx context.Context, network, address string) (net.Conn, error)

// Dialer returns dial with the names resolved by the cache. It is for servers whose key is not known yet, as during a join: it
// prefers the resolver's answer, and verifies no address.
func (c *Cache) Dialer(dial DialFunc) DialFunc {
	return func(ctx context.Context, network, address string) (net.Conn, error) {
		name := Name(address)
		if name == "" {
			return dial(ctx, network, address)
		}
		r := newRace(ctx, address, func(ctx context.Context, address string) (net.Conn, error) { return dial(ctx, network, address) })
		defer r.stop()
		r.tryResolved(c, name)
		result := r.finish()
		return result.conn, result.err
	}
}

// A race is a series of overlapping attempts to connect to the IP addresses of one name. One goroutine calls its methods.
type race[C io.Closer] struct {
	ctx     context.Context
	cancel  context.CancelFunc
	address string
	open    OpenFunc[C]
	results chan attempt[C]
	// stopped is closed when results has no receiver any more.
	stopped chan struct{}

	tried   []netip.Addr
	pending int
	// result is the attempt that has won. Until then it has the error of the first address, or of the resolver.
	result attempt[C]
	won    bool
}

type attempt[C io.Closer] struct {
	ip   netip.Addr
	conn C
	err  error
}

func newRace[C io.Closer](ctx context.Context, address string, open OpenFunc[C]) *race[C] {
	ctx, cancel := context.WithCancel(ctx)
	return &race[C]{ctx: ctx, cancel: cancel, address: address, open: open, results: make(chan attempt[C]), stopped: make(chan struct{})}
}

// stop cancels the attempts that have lost. They close their own connections.
func (r *race[C]) stop() {
	r.cancel()
	close(r.stopped)
}

// try starts an attempt for each new address, until one has won. It waits attemptDelay after each, unless all have failed.
func (r *race[C]) try(ips ...netip.Addr) {
	for _, ip := range ips {
		if r.won || slices.Contains(r.tried, ip) {
			continue
		}
		r.tried = append(r.tried, ip)
		r.pending++
		go r.run(ip)
		r.awaitAttempts(nil, time.After(attemptDelay))
	}
}

func (r *race[C]) run(ip netip.Addr) {
	conn, err := r.open(r.ctx, withHost(r.address, ip))
	select {
	case r.results <- attempt[C]{ip, conn, err}:
	case <-r.stopped:
		if err == nil {
			conn.Close()
		}
	}
}

// awaitAttempts blocks until an attempt has won, all have failed, or one of the channels is ready. They may be nil.
func (r *race[C]) awaitAttempts(done <-chan struct{}, timeout <-chan time.Time) {
	for !r.won && r.pending > 0 {
		select {
		case a := <-r.results:
			r.record(a)
		case <-done:
			return
		case <-timeout:
			return
		}
	}
}

func (r *race[C]) record(a attempt[C]) {
	r.pending--
	var refusal interface{ Authenticated() bool }
	r.won = a.err == nil || errors.As(a.err, &refusal) && refusal.Authenticated()
	if r.won || a.ip == r.tried[0] {
		r.result = a
	}
}

// tryResolved asks the resolver, and tries all candidates. If the resolver is slow, it tries the cached candidates first, and
// the answer if that arrives while any of them is undecided.
func (r *race[C]) tryResolved(c *Cache, name string) {
	if r.won {
		return
	}
	q := c.query(name)
	r.awaitQuery(q, q.graceOver())
	r.try(c.get(name).candidates()...)
	if len(r.tried) == 0 {
		r.awaitQuery(q, nil)
	} else {
		r.awaitAttempts(q.done, nil)
	}
	if r.pending == 0 && !c.get(name).Verified.IsValid() { // all have failed, and nothing speaks for the cached answer
		r.awaitQuery(q, nil)
	}
	r.try(c.get(name).candidates()...)
	if len(r.tried) == 0 {
		r.result.err = q.failure(name)
	}
}

// awaitQuery blocks until q has ended, an attempt has won, the timeout fires, or the context ends.
func (r *race[C]) awaitQuery(q *query, timeout <-chan time.Time) {
	for !r.won {
		select {
		case a := <-r.results:
			r.record(a)
		case <-q.done:
			return
		case <-timeout:
			return
		case <-r.ctx.Done():
			return
		}
	}
}

// finish waits for the pending attempts, and returns the result.
func (r *race[C]) finish() attempt[C] {
	r.awaitAttempts(nil, nil)
	return r.result
}

// verify is finish, and makes the address that has won the verified one.
func (r *race[C]) verify(c *Cache, name string) (C, error) {
	result := r.finish()
	if r.won {
		c.setVerified(name, result.ip)
	}
	return result.conn, result.err
}
