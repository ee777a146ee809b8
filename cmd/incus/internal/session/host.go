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

// Port is the one on which a session listens, by TCP for its guests and by UDP for those who look for it.
const Port = 8444

const (
	// attemptInterval is the time after which a host lets somebody try a passphrase once more, and attempts how many may try
	// at the same time. In an hour these are 3,640 tries.
	attemptInterval = time.Second
	attempts        = 40
	// maxHandshakes is how many connections may be open that have not shown the passphrase.
	maxHandshakes = 64
)

// A Guest is a server that knows the passphrase, as its host sees it.
type Guest struct {
	Hello
	// Progress is what the guest has told of its join, and Result how that has ended; nil before.
	Progress []string
	Result   *Result
	// Admitted is set once the guest has its join token, and Gone if it has ended the connection since.
	Admitted, Gone bool

	link *link
}

// A Host is a session that is open on this server.
type Host struct {
	passphrase        string
	listener          net.Listener
	answers           func() // ends the answers to those who look for a session
	limit             *rate.Limiter
	handshakes        chan struct{}
	ctx               context.Context
	cancel            context.CancelFunc
	onWrongPassphrase func(from string)

	mu      sync.Mutex
	guests  []*Guest // as they came
	changed chan struct{}
	wg      sync.WaitGroup
}

// Open opens a session on the IP address of this server that the others reach. wrong, if not nil, is told where somebody
// has tried another passphrase.
func Open(address, passphrase string, wrong func(from string)) (*Host, error) {
	certificate, err := newCertificate()
	if err != nil {
		return nil, err
	}
	listener, err := net.Listen("tcp", net.JoinHostPort(address, fmt.Sprint(Port)))
	if err != nil { // another session of this server, or another program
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
	h.answers = startResponder(listener.Addr().(*net.TCPAddr))
	h.wg.Go(h.accept)
	return h, nil
}

// Address is where guests reach the host: host and port.
func (h *Host) Address() string { return h.listener.Addr().String() }

func (h *Host) accept() {
	for {
		conn, err := h.listener.Accept()
		if errors.Is(err, net.ErrClosed) {
			return
		}
		if err != nil {
			time.Sleep(10 * time.Millisecond) // too many open files, which passes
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

// serve lets a guest in that knows the passphrase, and hears it until it goes.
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
		_ = link.send(Message{End: reason}) // it sees the end of the connection, too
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

// register puts a guest on the list, or says why it cannot be there. A guest that comes again takes the place that it had.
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

// unregister takes a guest off the list that has ended the connection, unless the host has let it join already.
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

// Changed has a value when the guests are not what they were.
func (h *Host) Changed() <-chan struct{} { return h.changed }

// Guests are the servers that wait or join, as they came.
func (h *Host) Guests() []Guest {
	h.mu.Lock()
	defer h.mu.Unlock()
	out := make([]Guest, len(h.guests))
	for i, g := range h.guests {
		out[i] = *g
	}
	return out
}

// Admit gives a guest what it needs to join. It fails if the guest has gone.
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

// Dismiss ends the wait of a guest, and says why.
func (h *Host) Dismiss(g Guest, reason string) {
	_ = g.link.send(Message{End: reason}) // a guest that does not hear it sees the end of the connection
	g.link.close()
}

// Close ends the session. Guests that still wait are told why; those that were admitted go on.
func (h *Host) Close(reason string) {
	for _, g := range h.Guests() {
		if !g.Admitted && !g.Gone {
			h.Dismiss(g, reason)
		}
	}
	h.answers()
	h.listener.Close()
	h.cancel()
	h.wg.Wait()
}
