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

// A Search holds the discovery settings.
type Search struct {
	Passphrase string
	// Address is the host's address, with an optional port. If it is empty, the host is discovered by multicast on all
	// networks, or only on the network of From.
	Address string
	From    net.IP
	// KeepTrying continues the search after finding a session with another passphrase, for sessions that may open
	// later.
	KeepTrying bool
}

const (
	dialTimeout = 3 * time.Second
	// discoveryInterval is the time between discovery attempts.
	discoveryInterval = time.Second
	// wrongPassphraseGrace is how long a guest keeps searching after it finds a session with another passphrase.
	wrongPassphraseGrace = 4 * time.Second
)

// ErrNoSession reports that the search timed out without finding a session.
var ErrNoSession = errors.New("no session was found")

// Find searches for the session with the passphrase until ctx is done. It fails with ErrPassphrase if it found only
// other sessions, and with ErrNoSession if it found none.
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
			conn, err := dial(ctx, address, s.Passphrase)
			switch {
			case err == nil:
				return conn, nil
			case errors.Is(err, ErrPassphrase):
				others = append(others, address) // give each responder only one guess
				if wrong == nil && !s.KeepTrying {
					wrong = time.After(wrongPassphraseGrace)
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

// discover repeatedly sends candidate addresses to found.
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
	// The passphrase authenticates the host, not its certificate.
	link, err := newLink(ctx, tls.Client(conn, &tls.Config{MinVersion: tls.VersionTLS13, InsecureSkipVerify: true}), Normalize(passphrase), guestRole)
	if err != nil {
		conn.Close()
		return nil, err
	}
	return &Conn{link}, nil
}

// Host returns the address of the host, without the port.
func (c *Conn) Host() string { return hostOf(c.link.conn.RemoteAddr()) }

// Local returns the local address of the connection, without the port.
func (c *Conn) Local() string { return hostOf(c.link.conn.LocalAddr()) }

func hostOf(address net.Addr) string {
	host, _, err := net.SplitHostPort(address.String())
	if err != nil {
		return address.String()
	}
	return host
}

// Send sends a message to the host.
func (c *Conn) Send(m Message) error { return c.link.send(m) }

// Receive waits for the next message from the host. It fails when ctx is done, or within idleTimeout after the host
// disappears.
func (c *Conn) Receive(ctx context.Context) (Message, error) {
	defer context.AfterFunc(ctx, c.Close)()
	return c.link.receive()
}

// Close closes the connection.
func (c *Conn) Close() { c.link.close() }
