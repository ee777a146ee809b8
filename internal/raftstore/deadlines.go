package raftstore

import (
	"crypto/tls"
	"errors"
	"net"
	"os"
	"sync"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// How long a message takes depends on its size and on the link. A slow member differs from a dead one in that some
// data still moves. So a connection is given up only when nothing moves any more.

const (
	// writeChunk is how many bytes are written under one deadline.
	writeChunk = 16 << 10
	// slowestLink is the speed, in bytes per second, from which a call works out the extra time for its size.
	slowestLink = 64 << 10
)

// transferTime returns how much longer a call with that many bytes may take than a small one.
func transferTime(bytes int) time.Duration {
	return time.Duration(bytes) * time.Second / slowestLink
}

// A boundedConn gives up a write if the other end takes no data for bound. Otherwise one dead connection could block
// all callers, because net/rpc writes under a lock that they share.
type boundedConn struct {
	net.Conn
	bound time.Duration
}

func (c *boundedConn) Write(p []byte) (n int, err error) {
	for n < len(p) && err == nil {
		if err := c.SetWriteDeadline(time.Now().Add(c.bound)); err != nil {
			return n, err
		}
		var taken int
		taken, err = c.Conn.Write(p[n:min(n+writeChunk, len(p))])
		n += taken
	}
	return n, err
}

// A monitoredConn knows for how long the other end has been silent although something was sent to it. The system reports
// no error when a firewall has forgotten a connection, or when the other host has got another address.
type monitoredConn struct {
	net.Conn
	mu   sync.Mutex
	sent time.Time // when something was first written after the last answer; zero if nothing was
}

func (c *monitoredConn) Write(p []byte) (int, error) {
	c.mu.Lock()
	if c.sent.IsZero() {
		c.sent = time.Now()
	}
	c.mu.Unlock()
	return c.Conn.Write(p)
}

func (c *monitoredConn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	if n > 0 {
		c.mu.Lock()
		c.sent = time.Time{}
		c.mu.Unlock()
	}
	return n, err
}

func (c *monitoredConn) silentFor() time.Duration {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.sent.IsZero() {
		return 0
	}
	return time.Since(c.sent)
}

// A boundedReader reads from a connection, and gives up if nothing arrives for bound.
type boundedReader struct {
	conn  net.Conn
	bound time.Duration
}

func (r boundedReader) Read(p []byte) (int, error) {
	if err := r.conn.SetReadDeadline(time.Now().Add(r.bound)); err != nil {
		return 0, err
	}
	return r.conn.Read(p)
}

// A progressConn carries Raft's calls, one after the other. Raft sets one deadline for a whole call. Here that
// deadline only limits how long the other end may take to answer once it has received everything.
type progressConn struct {
	boundedConn
	answer time.Duration
}

// SetDeadline is called by Raft at the beginning of each call.
func (c *progressConn) SetDeadline(t time.Time) error {
	c.answer = time.Until(t)
	return nil
}

// Read waits for an answer. It does not give up while the other end still receives what was sent.
func (c *progressConn) Read(p []byte) (int, error) {
	moved, left := time.Now(), unsent(c.Conn)
	for {
		limit := c.answer
		if left > 0 {
			limit = c.bound
		}
		rest := limit - time.Since(moved)
		if err := c.SetReadDeadline(time.Now().Add(min(rest, c.bound/4))); err != nil {
			return 0, err
		}
		n, err := c.Conn.Read(p)
		if n > 0 || !errors.Is(err, os.ErrDeadlineExceeded) {
			return n, err
		}
		if now := unsent(c.Conn); now < left {
			moved = time.Now()
			left = now
		} else if time.Since(moved) >= limit {
			return 0, err
		}
	}
}

// unsent returns how many written bytes the other end has not received yet, by what the system knows. It returns 0 if
// that cannot be found out.
func unsent(conn net.Conn) (bytes int) {
	withSocket(conn, func(fd int) { bytes, _ = unix.IoctlGetInt(fd, unix.SIOCOUTQ) })
	return max(bytes, 0)
}

// discardAtClose makes the system discard the unsent bytes of a connection when it is closed, also by the end of the process.
func discardAtClose(conn net.Conn) {
	withSocket(conn, func(fd int) {
		_ = unix.SetsockoptLinger(fd, unix.SOL_SOCKET, unix.SO_LINGER, &unix.Linger{Onoff: 1}) // every socket has the option
	})
}

// withSocket calls f with the socket beneath a connection, if there is one and it is open.
func withSocket(conn net.Conn, f func(fd int)) {
	for {
		switch c := conn.(type) {
		case *monitoredConn:
			conn = c.Conn
		case *boundedConn:
			conn = c.Conn
		case *trackedConn:
			conn = c.Conn
		case *stream:
			conn = c.Conn
		case *tls.Conn:
			conn = c.NetConn()
		case syscall.Conn:
			if raw, err := c.SyscallConn(); err == nil {
				_ = raw.Control(func(fd uintptr) { f(int(fd)) }) // fails only if it is closed
			}
			return
		default:
			return
		}
	}
}
