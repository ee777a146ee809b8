package listen

import (
	"container/list"
	"net"
	"sync"
	"syscall"
)

// Connection limits of one listener. A legitimate peer needs only a few connections; these bound an attacker.
const (
	maxConnections = 4096
	maxAnonymous   = maxConnections / 2
	// MaxConnsPerClient limits the anonymous connections of one source, and the connections of one identified client.
	MaxConnsPerClient   = 1024
	descriptorsReserved = 256 // for files, and for connections to other members
)

// A connLimiter is a listener that reserves capacity for administrators and members. A connection is anonymous until a
// request identifies its client. When a per-source or global limit is exceeded, the oldest anonymous connection is
// evicted rather than the new one, which may be an administrator's. Accept never waits for a free slot, because idle
// anonymous connections would then block everyone.
//
// Identified connections are counted per client, not per source, so clients that share an address do not affect each
// other. A client's connections beyond its limit remain anonymous.
type connLimiter struct {
	net.Listener
	// anonymous and known limit the totals of anonymous and identified connections. perKey limits each list in sources
	// and clients.
	anonymous, known, perKey int

	mu sync.Mutex
	// sources holds anonymous connections by the Source of their remote address, and clients holds identified
	// connections by identity. The values are non-empty lists of *limitedConn, oldest first.
	sources, clients map[string]*list.List
	// The total numbers of connections in sources and in clients.
	numAnonymous, numKnown int
}

func newConnLimiter(ln net.Listener) *connLimiter {
	anonymous := maxAnonymous
	var files syscall.Rlimit
	if err := syscall.Getrlimit(syscall.RLIMIT_NOFILE, &files); err == nil && files.Cur < maxConnections+descriptorsReserved {
		anonymous = max(16, (int(files.Cur)-descriptorsReserved)/2)
	}
	return &connLimiter{
		Listener: ln, anonymous: anonymous, known: anonymous, perKey: min(MaxConnsPerClient, anonymous),
		sources: make(map[string]*list.List), clients: make(map[string]*list.List),
	}
}

// Accept waits for the next connection, and evicts an older one if a limit is exceeded.
func (l *connLimiter) Accept() (net.Conn, error) {
	conn, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	c := &limitedConn{Conn: conn, limiter: l, source: Source(conn.RemoteAddr().String())}
	if oldest := l.admit(c); oldest != nil {
		oldest.Close()
	}
	return c, nil
}

// admit registers c as anonymous. It returns the evicted connection, if any, which the caller must close.
func (l *connLimiter) admit(c *limitedConn) (oldest *limitedConn) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.add(c, "")
	return l.evict(c.source)
}

// add appends c to the list of identity or, if that is empty, of its source. The caller must hold l.mu.
func (l *connLimiter) add(c *limitedConn, identity string) {
	lists, key, count := l.sources, c.source, &l.numAnonymous
	if identity != "" {
		lists, key, count = l.clients, identity, &l.numKnown
	}
	if lists[key] == nil {
		lists[key] = list.New()
	}
	c.identity, c.element = identity, lists[key].PushBack(c)
	*count++
}

// remove removes c from its list, if it is in one. The caller must hold l.mu.
func (l *connLimiter) remove(c *limitedConn) {
	if c.element == nil {
		return
	}
	lists, key, count := l.sources, c.source, &l.numAnonymous
	if c.identity != "" {
		lists, key, count = l.clients, c.identity, &l.numKnown
	}
	lists[key].Remove(c.element)
	if lists[key].Len() == 0 {
		delete(lists, key)
	}
	c.element = nil
	*count--
}

// evict removes and returns the oldest anonymous connection if a per-source or global limit is exceeded. The caller
// must hold l.mu.
func (l *connLimiter) evict(source string) (oldest *limitedConn) {
	conns := l.sources[source]
	switch {
	case conns != nil && conns.Len() > l.perKey:
	case l.numAnonymous > l.anonymous:
		conns = largest(l.sources, conns)
	default:
		return nil
	}
	oldest = conns.Front().Value.(*limitedConn)
	l.remove(oldest)
	return oldest
}

// promote moves c to the list of identity. If the limit of identified connections is reached, the client with the most
// connections has its oldest demoted to anonymous. If identity itself has the most, or is at its own limit, c stays
// anonymous. Like admit, promote returns the evicted connection.
func (l *connLimiter) promote(c *limitedConn, identity string) (oldest *limitedConn) {
	l.mu.Lock()
	defer l.mu.Unlock()
	own := l.clients[identity]
	if c.element == nil || c.identity != "" || own != nil && own.Len() >= l.perKey {
		return nil
	}
	var demoted *limitedConn
	if l.numKnown >= l.known {
		most := largest(l.clients, own)
		if most == own || most.Len() == 1 {
			return nil
		}
		demoted = most.Front().Value.(*limitedConn)
		l.remove(demoted)
		l.add(demoted, "")
	}
	l.remove(c)
	l.add(c, identity)
	if demoted == nil {
		return nil
	}
	return l.evict(demoted.source)
}

// largest returns the longest of lists, or first, which may be nil, if no other list is longer.
func largest(lists map[string]*list.List, first *list.List) *list.List {
	for _, other := range lists {
		if first == nil || other.Len() > first.Len() {
			first = other
		}
	}
	return first
}

// A limitedConn counts against the limits until it is closed.
type limitedConn struct {
	net.Conn
	limiter *connLimiter
	source  string
	// identity is empty for an anonymous connection; element is its list entry. limiter.mu guards both.
	identity string
	element  *list.Element
}

// Recognized records that a request on this connection has identified the client.
func (c *limitedConn) Recognized(identity string) {
	if oldest := c.limiter.promote(c, identity); oldest != nil {
		oldest.Close()
	}
}

// Close closes the connection and frees its slot.
func (c *limitedConn) Close() error {
	c.limiter.mu.Lock()
	c.limiter.remove(c)
	c.limiter.mu.Unlock()
	return c.Conn.Close()
}
