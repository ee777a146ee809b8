package session

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"sync"
	"time"

	"golang.org/x/time/rate"
)

// Port is the default port of a session: TCP for guests and UDP for discovery.
const Port = 8444

const (
	// attemptInterval and attempts are the refill interval and burst of the passphrase rate limit. They allow 3,640
	// guesses per hour.
	attemptInterval = time.Second
	attempts        = 40
	// maxHandshakes limits the concurrent unauthenticated connections.
	maxHandshakes = 64
)

// A Guest is the host's view of an authenticated server.
type Guest struct {
	Hello
	// Progress holds the guest's progress reports. Result is nil until its join finishes.
	Progress []string
	Result   *Result
	// Admitted is set once the guest has its join token, and Gone if it has disconnected since.
	Admitted, Gone bool

	link *link
}

// A Host is a session that is open on this server.
type Host struct {
	passphrase        string
	listener          net.Listener
	stopResponder     func() // stops the discovery responder
	limit             *rate.Limiter
	handshakes        chan struct{}
	ctx               context.Context
	cancel            context.CancelFunc
	onWrongPassphrase func(from string)

	mu      sync.Mutex
	guests  []*Guest // in order of arrival
	changed chan struct{}
	wg      sync.WaitGroup
}

// Open opens a session on a local IP address that the other servers can reach. wrong, if not nil, is called with the
// source address of each wrong passphrase.
func Open(address, passphrase string, wrong func(from string)) (*Host, error) {
	certificate, err := newCertificate()
	if err != nil {
		return nil, err
	}
	listener, err := net.Listen("tcp", net.JoinHostPort(address, fmt.Sprint(Port)))
	if err != nil { // the port is used by another session or program
		if listener, err = net.Listen("tcp", net.JoinHostPort(address, "0")); err != nil {
			return nil, fmt.Errorf("open a session: %w", err)
		}
	}
	h := &Host{
		passphrase: Normalize(passphrase), limit: rate.NewLimiter(rate.Every(attemptInterval), attempts), handshakes: make(chan struct{}, maxHandshakes),
		onWrongPassphrase: wrong, changed: make(chan struct{}, 1),
	}
	h.ctx, h.cancel = context.WithCancel(context.Background())
	h.listener = tls.NewListener(listener, &tls.Config{MinVersion: tls.VersionTLS13, Certificates: []tls.Certificate{certificate}})
	h.stopResponder = startResponder(listener.Addr().(*net.TCPAddr))
	h.wg.Go(h.accept)
	return h, nil
}

// Address returns the host:port that guests connect to.
func (h *Host) Address() string { return h.listener.Addr().String() }

func (h *Host) accept() {
	for {
		conn, err := h.listener.Accept()
		if errors.Is(err, net.ErrClosed) {
			return
		}
		if err != nil {
			time.Sleep(10 * time.Millisecond) // out of file descriptors, which is temporary
			continue
		}
		select {
		case h.handshakes <- struct{}{}:
			h.wg.Go(func() { h.serve(conn.(*tls.Conn)) })
		default:
			conn.Close()
		}
	}
}

// serve authenticates a guest and receives its messages until it disconnects.
func (h *Host) serve(conn *tls.Conn) {
	defer conn.Close()
	link, err := h.handshake(conn)
	<-h.handshakes
	if err != nil {
		if errors.Is(err, ErrPassphrase) && h.onWrongPassphrase != nil {
			from, _, _ := net.SplitHostPort(conn.RemoteAddr().String())
			h.onWrongPassphrase(from)
		}
		return
	}
	defer link.close()
	defer context.AfterFunc(h.ctx, link.close)()
	first, err := link.receive()
	if err != nil || first.Hello == nil {
		return
	}
	guest := &Guest{Hello: *first.Hello, link: link}
	if reason := h.register(guest); reason != "" {
		_ = link.send(Message{End: reason}) // on failure, the guest sees the connection close
		return
	}
	for {
		m, err := link.receive()
		if err != nil {
			break
		}
		h.update(func() {
			if m.Progress != "" {
				guest.Progress = append(guest.Progress, m.Progress)
			}
			if m.Result != nil {
				guest.Result = m.Result
			}
		})
	}
	h.unregister(guest)
}

func (h *Host) handshake(conn *tls.Conn) (*link, error) {
	ctx, cancel := context.WithTimeout(h.ctx, handshakeTimeout)
	defer cancel()
	if err := h.limit.Wait(ctx); err != nil {
		return nil, err
	}
	return newLink(ctx, conn, h.passphrase, hostRole)
}

// register adds a guest to the list, or returns the reason for rejecting it. A reconnecting guest keeps its position.
func (h *Host) register(g *Guest) (reason string) {
	h.update(func() {
		at := slices.IndexFunc(h.guests, func(other *Guest) bool { return strings.EqualFold(other.Name, g.Name) })
		switch {
		case at < 0:
			h.guests = append(h.guests, g)
		case h.guests[at].Address == g.Address, h.guests[at].Gone:
			go h.guests[at].link.close()
			h.guests[at] = g
		default:
			reason = fmt.Sprintf("Another server called %q is waiting already, with the address %s: choose another name with --name", g.Name, h.guests[at].Address)
		}
	})
	return reason
}

// unregister removes a disconnected guest from the list, unless it was already admitted.
func (h *Host) unregister(g *Guest) {
	h.update(func() {
		g.Gone = true
		if !g.Admitted {
			h.guests = slices.DeleteFunc(h.guests, func(other *Guest) bool { return other == g })
		}
	})
}

func (h *Host) update(f func()) {
	h.mu.Lock()
	defer h.mu.Unlock()
	f()
	select {
	case h.changed <- struct{}{}:
	default:
	}
}

// Changed receives a value when the guests have changed.
func (h *Host) Changed() <-chan struct{} { return h.changed }

// Guests returns the waiting and joining servers, in order of arrival.
func (h *Host) Guests() []Guest {
	h.mu.Lock()
	defer h.mu.Unlock()
	out := make([]Guest, len(h.guests))
	for i, g := range h.guests {
		out[i] = *g
	}
	return out
}

// Admit sends a guest its admission. It fails if the guest has disconnected.
func (h *Host) Admit(g Guest, admission Admission) error {
	if err := g.link.send(Message{Admission: &admission}); err != nil {
		return err
	}
	h.update(func() {
		for _, now := range h.guests {
			if now.link == g.link {
				now.Admitted = true
			}
		}
	})
	return nil
}

// Dismiss rejects a waiting guest with reason.
func (h *Host) Dismiss(g Guest, reason string) {
	_ = g.link.send(Message{End: reason}) // on failure, the guest sees the connection close
	g.link.close()
}

// Close closes the session. Waiting guests receive reason; admitted guests continue their join.
func (h *Host) Close(reason string) {
	for _, g := range h.Guests() {
		if !g.Admitted && !g.Gone {
			h.Dismiss(g, reason)
		}
	}
	h.stopResponder()
	h.listener.Close()
	h.cancel()
	h.wg.Wait()
}
