package listen

import (
	"context"
	"io"
	"log"
	"log/slog"
	"net"
	"net/http"
	"strings"
	"sync"
	"time"
)

// How long a client may take to send the headers of a request, and how long an idle connection is kept for the next
// request. headerTime also bounds the TLS handshake, and includes the time in which either side waits for a CPU.
const (
	headerTime = 10 * time.Second
	idleTime   = 30 * time.Second
)

// idleConns has the connections of one HTTP server on which no request is being served: those of health checks, spare
// ones of HTTP clients, and those that are kept for the next request. Server.Shutdown would wait for some of them.
type idleConns struct {
	mu     sync.Mutex
	idle   map[net.Conn]time.Time // since when; zero if there was no request yet
	closed bool
}

// flushTime is how long the end of an answer may still be on its way after the connection has become idle.
const flushTime = 50 * time.Millisecond

// note notes the state of a connection. It is the function for http.Server.ConnState.
func (l *idleConns) note(c net.Conn, state http.ConnState) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.idle == nil {
		l.idle = make(map[net.Conn]time.Time)
	}
	switch {
	case state == http.StateNew && l.closed:
		c.Close()
	case state == http.StateNew:
		l.idle[c] = time.Time{}
	case state == http.StateIdle:
		l.idle[c] = time.Now()
	default:
		delete(l.idle, c)
	}
}

// close closes the connections on which no request is being served. New connections are then closed at once.
func (l *idleConns) close() {
	l.mu.Lock()
	l.closed = true
	var idle []net.Conn
	for c, since := range l.idle {
		if time.Since(since) >= flushTime {
			idle = append(idle, c)
		}
	}
	l.mu.Unlock()
	for _, c := range idle { // without the lock, because closing a connection may call note
		c.Close()
	}
}

// A Server is an HTTP server that can end without waiting for idle clients.
type Server struct {
	*http.Server
	idleConns idleConns
}

// End waits for the present requests until ctx ends, and then closes the remaining connections.
func (s *Server) End(ctx context.Context) {
	s.idleConns.close()
	if err := s.Shutdown(ctx); err != nil {
		s.Close()
	}
}

// NewServer returns a server for one kind of listener. Errors on connections are logged as debug lines, because
// untrusted clients can cause them.
func NewServer(handler http.Handler, connContext func(context.Context, net.Conn) context.Context, logger *slog.Logger) *Server {
	s := &Server{Server: &http.Server{
		Handler:           handler,
		ReadHeaderTimeout: headerTime,
		IdleTimeout:       idleTime,
		MaxHeaderBytes:    64 << 10,
		ConnContext:       connContext,
		ErrorLog:          log.New(debugWriter{logger}, "", 0),
	}}
	s.ConnState = s.idleConns.note
	return s
}

// debugWriter writes the HTTP server's errors to the log as debug lines.
type debugWriter struct{ log *slog.Logger }

func (w debugWriter) Write(p []byte) (int, error) {
	w.log.Debug("http", "err", strings.TrimSpace(string(p)))
	return len(p), nil
}

var _ io.Writer = debugWriter{}
