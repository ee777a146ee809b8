package api

import (
	"bufio"
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"time"

	"incusd/api"
)

type (
	// A targetOpener opens the other end of an upgraded connection.
	targetOpener = func(context.Context) (io.ReadWriteCloser, error)
	// A relayFunc copies between a client and its target, and returns when they are done or closed.
	relayFunc = func(client, target io.ReadWriteCloser)
)

// upgrade returns a reply that switches the connection to a protocol other than HTTP, and relays it to a target. The relay ends
// early if the server stops, or the client loses its access.
func (s *Server) upgrade(c *call, protocol string, open targetOpener, relay relayFunc) (reply, error) {
	if c.ProtoMajor != 1 || !hasToken(c.Header, "Connection", "Upgrade") || !hasToken(c.Header, "Upgrade", protocol) {
		return reply{}, api.Errorf(api.BadRequest, "Missing or invalid upgrade header")
	}
	c.caller.record.Started()
	return reply{serve: func(w http.ResponseWriter, r *http.Request) {
		if err := s.serveUpgrade(w, r, &c.caller, protocol, open, relay); err != nil {
			c.caller.record.End(reasonOf(err))
			s.fail(w, r, err)
		}
	}}, nil
}

// serveUpgrade returns an error only before it has responded.
func (s *Server) serveUpgrade(w http.ResponseWriter, r *http.Request, client *caller, protocol string, open targetOpener, relay relayFunc) error {
	leave, err := s.stream()
	if err != nil {
		return err
	}
	defer leave()
	target, err := open(r.Context())
	if err != nil {
		return err
	}
	defer target.Close()
	conn, buffered, err := http.NewResponseController(w).Hijack()
	if err != nil {
		return err
	}
	defer conn.Close()
	ctx, cancel := s.untilClosed(context.WithoutCancel(r.Context()))
	defer cancel()
	ctx, distrust := s.whileTrusted(ctx, client)
	defer distrust()
	defer context.AfterFunc(ctx, func() {
		conn.Close()
		target.Close() // after a half-close, the relay no longer reads from conn
	})()

	_ = conn.SetDeadline(time.Time{}) // it never fails
	if _, err := io.WriteString(conn, "HTTP/1.1 101 Switching Protocols\r\nUpgrade: "+protocol+"\r\nConnection: Upgrade\r\n\r\n"); err == nil {
		relay(hijackedConn{conn, buffered.Reader}, target)
	}
	return nil
}

// A hijackedConn is a connection of which the HTTP server may have read ahead.
type hijackedConn struct {
	net.Conn
	buffered *bufio.Reader
}

func (c hijackedConn) Read(p []byte) (int, error) { return c.buffered.Read(p) }

func (c hijackedConn) CloseWrite() error {
	if half, ok := c.Conn.(interface{ CloseWrite() error }); ok {
		return half.CloseWrite()
	}
	return errors.ErrUnsupported
}
