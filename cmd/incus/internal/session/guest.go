package session

import (
	"context"
	"crypto/tls"
	"errors"
	"net"
	"slices"
	"time"
)

// A Conn is a guest's connection to the host of a session.
type Conn struct{ link *link }

// A Search says where to look for a session.
type Search struct {
	Passphrase string
	// Address is that of the host, with or without a port. Without it the host is looked for on the networks of this
	// server, or on the one network to which From belongs.
	Address string
	From    net.IP
	// KeepTrying is set where the session may be opened later: a session with another passphrase is then not the end.
	KeepTrying bool
}

const (
	dialTimeout = 3 * time.Second
	// discoveryInterval is the time between two looks for a session.
	discoveryInterval = time.Second
	// wrongAfter is how long a guest goes on to look for another session than the one whose passphrase is another.
	wrongAfter = 4 * time.Second
)

// ErrNoSession tells that no session was found before the time was over.
var ErrNoSession = errors.New("no session was found")

// Find looks for the session of the passphrase until ctx ends. It fails with ErrPassphrase if there are only others,
// and with ErrNoSession if there is none.
func (s Search) Find(ctx context.Context) (*Conn, error) {
	found := make(chan string)
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	go s.discover(ctx, found)
	var others []string
	var wrong <-chan time.Time
	last := ErrNoSession
	for {
		select {
		case address := <-found:
			if slices.Contains(others, address) {
				continue
			}
			contact, err := dial(ctx, address, s.Passphrase)
			switch {
			case err == nil:
				return contact, nil
			case errors.Is(err, ErrPassphrase):
				others = append(others, address) // one guess is enough for whoever answers there
				if wrong == nil && !s.KeepTrying {
					wrong = time.After(wrongAfter)
				}
				last = err
			}
		case <-wrong:
			return nil, ErrPassphrase
		case <-ctx.Done():
			return nil, last
		}
	}
}

// discover gives addresses at which a session may be, again and again.
func (s Search) discover(ctx context.Context, found chan<- string) {
	give := func(address string) {
		select {
		case found <- address:
		case <-ctx.Done():
		}
	}
	if s.Address == "" {
		queryMulticast(ctx, s.From, give)
		return
	}
	for ctx.Err() == nil {
		give(withPort(s.Address))
		select {
		case <-time.After(discoveryInterval):
		case <-ctx.Done():
		}
	}
}

func dial(ctx context.Context, address, passphrase string) (*Conn, error) {
	dialing, cancel := context.WithTimeout(ctx, dialTimeout)
	defer cancel()
	conn, err := new(net.Dialer).DialContext(dialing, "tcp", address)
	if err != nil {
		return nil, err
	}
	// The host is known by the passphrase, not by its certificate.
	link, err := newLink(ctx, tls.Client(conn, &tls.Config{MinVersion: tls.VersionTLS13, InsecureSkipVerify: true}), Normalize(passphrase), guestRole)
	if err != nil {
		conn.Close()
		return nil, err
	}
	return &Conn{link}, nil
}

// Host is the address of the host, without its port, and Local the one of this server that leads there.
func (c *Conn) Host() string { return hostOf(c.link.conn.RemoteAddr()) }

// Local is the address of this server that leads to the host.
func (c *Conn) Local() string { return hostOf(c.link.conn.LocalAddr()) }

func hostOf(address net.Addr) string {
	host, _, err := net.SplitHostPort(address.String())
	if err != nil {
		return address.String()
	}
	return host
}

// Send tells the host something.
func (c *Conn) Send(m Message) error { return c.link.send(m) }

// Receive waits for the next message of the host. It fails when the host has gone, which it notices within idleTimeout,
// and when ctx ends.
func (c *Conn) Receive(ctx context.Context) (Message, error) {
	defer context.AfterFunc(ctx, c.Close)()
	return c.link.receive()
}

// Close ends the connection.
func (c *Conn) Close() { c.link.close() }
