package peer

import (
	"context"
	"crypto/tls"
	"fmt"
	"net"
	"net/http"
	"sync"
	"time"

	"incusd/internal/resolve"
	"incusd/internal/state"
	"incusd/internal/trust"
)

// handshakeTimeout limits one TLS handshake.
const handshakeTimeout = 5 * time.Second

// A Config says how this server reaches other servers.
type Config struct {
	Dial func(ctx context.Context, network, address string) (net.Conn, error)
	// Names resolves the host names of members. If it is nil, Dial does.
	Names *resolve.Cache
	// Own returns this server's certificate.
	Own func() *tls.Certificate
	Now func() time.Time
	// IsMember reports whether the cluster has a member with that ID. Connections to other servers are dropped.
	IsMember func(id string) bool
}

// A Pool has the connections to the other members.
type Pool struct {
	cfg Config
	mu  sync.Mutex
	to  map[string]*member // by ID
}

// A member has the transport to one member, and the fingerprints that its certificate may have.
type member struct {
	fingerprint, former string
	transport           *Transport
}

// NewPool returns a pool without connections.
func NewPool(cfg Config) *Pool { return &Pool{cfg: cfg, to: make(map[string]*member)} }

// To returns the transport to m, for URLs of m.Address. It creates a new one when the certificate of m has changed.
func (p *Pool) To(m *state.Member) http.RoundTripper {
	p.mu.Lock()
	defer p.mu.Unlock()
	known := p.to[m.ID]
	if known == nil || known.fingerprint != m.Fingerprint || known.former != m.Former {
		if known != nil {
			known.transport.CloseIdleConnections()
		}
		p.forget()
		known = &member{m.Fingerprint, m.Former, p.newTransport(p.cfg.Names, m.ID, trust.MemberServerName, m.Fingerprint, m.Former)}
		p.to[m.ID] = known
	}
	return known.transport
}

// forget closes the idle connections to servers that are no members any more.
func (p *Pool) forget() {
	for id, m := range p.to {
		if !p.cfg.IsMember(id) {
			m.transport.CloseIdleConnections()
			delete(p.to, id)
		}
	}
}

// Renew makes the pool open new connections from here on. The old ones show this server's former certificate, which
// the other members will soon refuse.
func (p *Pool) Renew() {
	p.Close()
	p.mu.Lock()
	defer p.mu.Unlock()
	clear(p.to)
}

// Close closes all idle connections.
func (p *Pool) Close() {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, m := range p.to {
		m.transport.CloseIdleConnections()
	}
}

// Pinned returns a transport to a server whose certificate has one of the known fingerprints, or is endorsed by the key of
// such a certificate. name is the server name in the TLS handshake.
func (p *Pool) Pinned(name string, known ...string) *Transport {
	return p.newTransport(nil, "", name, known...)
}

// Direct returns a new transport that reaches m only at its cluster address, and never over the mesh.
func (p *Pool) Direct(m *state.Member) *Transport {
	return p.newTransport(p.cfg.Names, "", trust.MemberServerName, m.Fingerprint, m.Former)
}

// newTransport is Pinned. With names, the pin must identify one member, because a handshake verifies an address. With
// that member's ID, the transport also uses the mesh.
func (p *Pool) newTransport(names *resolve.Cache, id, name string, known ...string) *Transport {
	pin := trust.Pin{Known: known, Own: p.cfg.Own, Now: p.cfg.Now, ServerName: name}
	calls := &http.Transport{
		DialTLSContext:        dialTLS(p.dialForCalls, names, id, pin, "h2", "http/1.1"),
		ResponseHeaderTimeout: time.Minute,
		IdleConnTimeout:       20 * time.Second,
		MaxIdleConnsPerHost:   4,
		ForceAttemptHTTP2:     true,
		// Without pings HTTP/2 would go on using a connection that has died silently.
		HTTP2: &http.HTTP2Config{SendPingTimeout: 3 * time.Second, PingTimeout: 2 * time.Second},
	}
	upgrades := calls.Clone()
	upgrades.ForceAttemptHTTP2, upgrades.Protocols = false, new(http.Protocols)
	upgrades.Protocols.SetHTTP1(true)
	upgrades.DialTLSContext = dialTLS(p.cfg.Dial, names, id, pin, "http/1.1")
	return &Transport{calls: calls, upgrades: upgrades}
}

// dialForCalls opens a connection whose unsent bytes are discarded when it is closed. TCP would otherwise deliver a request that
// has failed once the link works again, possibly after the user has made later changes. A stream must not lose its end like that.
func (p *Pool) dialForCalls(ctx context.Context, network, address string) (net.Conn, error) {
	conn, err := p.cfg.Dial(ctx, network, address)
	if tcp, ok := conn.(*net.TCPConn); ok {
		_ = tcp.SetLinger(0) // fails only if the connection is closed
	}
	return conn, err
}

// dialTLS returns the function that opens the connections of a transport. The handshake is part of it, because only that
// tells which of a name's addresses leads to the server.
func dialTLS(dial resolve.DialFunc, names *resolve.Cache, id string, pin trust.Pin, protocols ...string) resolve.DialFunc {
	config := pin.TLS()
	config.NextProtos = protocols
	return func(ctx context.Context, network, address string) (net.Conn, error) {
		return resolve.ConnectMember(ctx, names, id, address, func(ctx context.Context, address string) (net.Conn, error) {
			raw, err := dial(ctx, network, address)
			if err != nil {
				return nil, err
			}
			ctx, cancel := context.WithTimeout(ctx, handshakeTimeout)
			defer cancel()
			conn := tls.Client(raw, config)
			if err := conn.HandshakeContext(ctx); err != nil {
				raw.Close()
				return nil, handshakeFailure(ctx, err)
			}
			return conn, nil
		})
	}
}

// handshakeFailure names the step in a timeout. The other errors of a handshake explain themselves.
func handshakeFailure(ctx context.Context, err error) error {
	if ctx.Err() != nil {
		return fmt.Errorf("TLS handshake: %w", err)
	}
	return err
}

// A Transport is an http.RoundTripper that leads to one server.
type Transport struct {
	calls *http.Transport
	// upgrades is for requests that turn their connection into a stream, such as a websocket. HTTP/2 does not allow that.
	upgrades *http.Transport
}

type queuedKey struct{}

// Queued returns the context for a request that may wait in a queue of the other server, which limits that wait. The request gets a
// connection of its own, because its unread body would fill the flow-control window that all requests of a connection share.
func Queued(ctx context.Context) context.Context { return context.WithValue(ctx, queuedKey{}, true) }

// RoundTrip makes one request.
func (w *Transport) RoundTrip(r *http.Request) (*http.Response, error) {
	if r.Header.Get("Upgrade") != "" {
		return w.upgrades.RoundTrip(r)
	}
	if r.Context().Value(queuedKey{}) != nil {
		// In a shared transport, concurrent requests race for a new HTTP/2 connection, and the losers cannot resend their bodies.
		own := w.calls.Clone()
		own.DisableKeepAlives = true
		own.ResponseHeaderTimeout = 0
		return own.RoundTrip(r)
	}
	return w.calls.RoundTrip(r)
}

// CloseIdleConnections closes the idle connections.
func (w *Transport) CloseIdleConnections() {
	w.calls.CloseIdleConnections()
	w.upgrades.CloseIdleConnections()
}

// Probe connects to a server without trusting it, and returns the fingerprint of its certificate. It calls connected
// before the TLS handshake.
func (p *Pool) Probe(ctx context.Context, address string, connected func()) (fingerprint string, err error) {
	dial := func(ctx context.Context, network, address string) (net.Conn, error) {
		conn, err := p.cfg.Dial(ctx, network, address)
		if err == nil {
			connected()
		}
		return conn, err
	}
	cert, err := trust.RemoteCertificate(ctx, dial, address)
	if err != nil {
		return "", err
	}
	return trust.Fingerprint(cert), nil
}
