// Package relay is the process that copies the traffic of one proxy device.
//
// It inherits its listening sockets, and runs in the network namespace of the side that it connects to. It drops its
// privileges before it reads any traffic, and exits with its container. It does not depend on the daemon after its start.
package relay

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"sync/atomic"
	"time"

	"github.com/pires/go-proxyproto"
	"golang.org/x/sys/unix"
	"golang.org/x/time/rate"
)

const (
	dialTimeout = 30 * time.Second
	// errorPause is the delay after a failure of a listening socket, such as a lack of file descriptors.
	errorPause = 50 * time.Millisecond
)

// limits bound the resources that clients can make a relay use.
type limits struct {
	// connections and sessions count the stream connections and the UDP clients of all ports.
	connections, sessions int
	// queued is the size in bytes of all datagrams that wait for their target.
	queued int64
	// idle is how long a silent UDP client keeps its session.
	idle time.Duration
	// linger is how long a UDP target may stay silent after its stream client has finished sending.
	linger time.Duration
}

func defaultLimits() limits {
	return limits{connections: 16384, sessions: 4096, queued: 8 << 20, idle: 30 * time.Minute, linger: 5 * time.Second}
}

// A relay serves the ports of one device.
type relay struct {
	// network is that of the targets.
	network       string
	proxyProtocol bool
	limits        limits
	log           *slog.Logger
	logRate       *rate.Limiter

	connections atomic.Int64
	queued      atomic.Int64
	sessions    sessionTable
}

func newRelay(c Config, l limits, log *slog.Logger) *relay {
	return &relay{
		network: c.Connect.Network, proxyProtocol: c.ProxyProtocol, limits: l, log: log,
		logRate: rate.NewLimiter(rate.Every(time.Second), 20),
	}
}

// warn logs a failure that clients can cause, at a limited rate.
func (r *relay) warn(message string, args ...any) {
	if r.logRate.Allow() {
		r.log.Warn(message, args...)
	}
}

// adopt takes over a listening socket. It returns the function that relays its clients to target until the socket is
// closed.
func (r *relay) adopt(socket *os.File, network, target string) (serve func(), err error) {
	defer socket.Close()
	if network == "udp" {
		conn, err := net.FilePacketConn(socket)
		return func() { r.serveDatagrams(conn.(*net.UDPConn), target) }, err
	}
	listener, err := net.FileListener(socket)
	return func() { r.serveStreams(listener, target) }, err
}

func (r *relay) serveStreams(listener net.Listener, target string) {
	for {
		client, err := listener.Accept()
		switch {
		case errors.Is(err, net.ErrClosed):
			return
		case err != nil:
			r.warn("cannot accept a connection", "err", err)
			time.Sleep(errorPause)
		case r.connections.Load() >= int64(r.limits.connections):
			r.warn("connection limit reached; closing a new connection", "limit", r.limits.connections)
			client.Close()
		default:
			r.connections.Add(1)
			go func() {
				defer r.connections.Add(-1)
				defer client.Close()
				r.serveClient(client.(conn), target)
			}()
		}
	}
}

func (r *relay) serveClient(client conn, target string) {
	server, err := r.dial(context.Background(), target, client.RemoteAddr(), client.LocalAddr())
	if err != nil {
		r.warn("cannot connect to the target", "err", err)
		return
	}
	defer server.Close()
	if r.network == "udp" {
		joinDatagrams(client, server, r.limits.linger)
	} else {
		joinStreams(client, server)
	}
}

// dial connects to a target for a client, whose addresses are nil if the PROXY protocol cannot express them.
func (r *relay) dial(ctx context.Context, target string, source, destination net.Addr) (conn, error) {
	server, err := dialSocket(ctx, r.network, target)
	if err != nil {
		return nil, err
	}
	if r.proxyProtocol {
		header := &proxyproto.Header{Version: 1, Command: proxyproto.LOCAL, TransportProtocol: proxyproto.UNSPEC}
		if _, isTCP := source.(*net.TCPAddr); isTCP {
			header = proxyproto.HeaderProxyFromAddrs(1, source, destination)
		}
		if _, err := header.WriteTo(server); err != nil {
			server.Close()
			return nil, fmt.Errorf("send the PROXY header: %w", err)
		}
	}
	return server.(conn), nil
}

// dialSocket also waits while the backlog of a Unix socket is full, as TCP does by itself.
func dialSocket(ctx context.Context, network, target string) (net.Conn, error) {
	dialer := net.Dialer{Deadline: time.Now().Add(dialTimeout)}
	for {
		server, err := dialer.DialContext(ctx, network, target)
		if network != "unix" || !errors.Is(err, unix.EAGAIN) {
			return server, err
		}
		time.Sleep(errorPause)
	}
}
