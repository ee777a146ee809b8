package session

import (
	"context"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"io"
	"math/big"
	"net"
	"sync"
	"time"

	"incusd/cmd/incus/internal/cpace"
)

const (
	// handshakeTimeout bounds the time from connecting to proving the passphrase.
	handshakeTimeout = 10 * time.Second
	// keepaliveInterval is how often each side sends a keepalive. A peer that is silent for idleTimeout is considered
	// dead.
	keepaliveInterval = 2 * time.Second
	idleTimeout       = 8 * time.Second
	// maxMessage bounds a message, in bytes.
	maxMessage = 1 << 20
)

// ErrPassphrase reports that the peer has a different passphrase.
var ErrPassphrase = errors.New("the passphrase does not match the session")

// A link is an authenticated connection that carries messages.
type link struct {
	conn *tls.Conn
	in   *json.Decoder
	mu   sync.Mutex // guards writes
	stop context.CancelFunc
}

// The roles in which the sides prove that they know the passphrase.
const (
	guestRole = "guest"
	hostRole  = "host"
)

// exchange is a handshake message.
type exchange struct {
	Share []byte `json:"share,omitempty"`
	Proof []byte `json:"proof,omitempty"`
}

// newLink verifies that the peer of conn knows the passphrase. The exchange is bound to the TLS channel, so a man in
// the middle, who has two channels, cannot relay it.
func newLink(ctx context.Context, conn *tls.Conn, passphrase, role string) (*link, error) {
	ctx, cancel := context.WithTimeout(ctx, handshakeTimeout)
	defer cancel()
	defer context.AfterFunc(ctx, func() { conn.Close() })()
	if err := conn.HandshakeContext(ctx); err != nil {
		return nil, err
	}
	state := conn.ConnectionState()
	id, err := state.ExportKeyingMaterial("incus cluster form", nil, 32)
	if err != nil {
		return nil, err
	}
	party, err := cpace.New(passphrase, id)
	if err != nil {
		return nil, err
	}
	l := &link{conn: conn, in: json.NewDecoder(&limitedReader{conn, maxMessage})}
	if err := l.authenticate(party, role); err != nil {
		conn.Close()
		return nil, err
	}
	lives, stop := context.WithCancel(context.Background())
	l.stop = stop
	go l.keepalive(lives)
	return l, nil
}

// authenticate exchanges shares and proofs. The guest sends its proof first, so that it learns nothing without
// committing to a guess.
func (l *link) authenticate(party *cpace.Party, role string) error {
	if err := l.write(exchange{Share: party.Share()}); err != nil {
		return err
	}
	var other exchange
	if err := l.in.Decode(&other); err != nil {
		return err
	}
	if role == guestRole {
		key, err := party.InitiatorKey(other.Share)
		if err != nil {
			return err
		}
		if err := l.write(exchange{Proof: key.Proof(guestRole)}); err != nil {
			return err
		}
		if err := l.in.Decode(&other); errors.Is(err, io.EOF) || err == nil && !key.Verify(other.Proof, hostRole) {
			return ErrPassphrase
		} else if err != nil {
			return err
		}
		return nil
	}
	key, err := party.ResponderKey(other.Share)
	if err != nil {
		return err
	}
	if err := l.in.Decode(&other); err != nil {
		return err
	}
	if !key.Verify(other.Proof, guestRole) {
		return ErrPassphrase
	}
	return l.write(exchange{Proof: key.Proof(hostRole)})
}

// keepalive sends keepalives until ctx is done.
func (l *link) keepalive(ctx context.Context) {
	tick := time.NewTicker(keepaliveInterval)
	defer tick.Stop()
	for {
		select {
		case <-tick.C:
			if l.send(Message{}) != nil {
				return
			}
		case <-ctx.Done():
			return
		}
	}
}

func (l *link) send(m Message) error { return l.write(m) }

func (l *link) write(v any) error {
	data, err := json.Marshal(v)
	if err != nil {
		return err
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if err := l.conn.SetWriteDeadline(time.Now().Add(idleTimeout)); err != nil {
		return err
	}
	_, err = l.conn.Write(append(data, '\n'))
	return err
}

// receive returns the next message other than a keepalive. It fails if the peer is gone.
func (l *link) receive() (Message, error) {
	for {
		if err := l.conn.SetReadDeadline(time.Now().Add(idleTimeout)); err != nil {
			return Message{}, err
		}
		var m Message
		if err := l.in.Decode(&m); err != nil {
			return m, err
		}
		if m != (Message{}) {
			return m, nil
		}
	}
}

func (l *link) close() {
	l.stop()
	l.conn.Close()
}

// A limitedReader bounds the size of one message. The decoder keeps reading until a message is complete.
type limitedReader struct {
	net.Conn
	remaining int
}

func (l *limitedReader) Read(p []byte) (int, error) {
	if l.remaining <= 0 {
		return 0, errors.New("the message is too long")
	}
	n, err := l.Conn.Read(p[:min(len(p), l.remaining)])
	for _, b := range p[:n] {
		l.remaining--
		if b == '\n' {
			l.remaining = maxMessage
		}
	}
	return n, err
}

// newCertificate returns an ephemeral certificate. Peers do not verify it, because the passphrase authenticates them.
func newCertificate() (tls.Certificate, error) {
	public, private, err := ed25519.GenerateKey(rand.Reader)
	if err != nil {
		return tls.Certificate{}, err
	}
	template := &x509.Certificate{SerialNumber: big.NewInt(1), NotAfter: time.Now().AddDate(1, 0, 0)}
	der, err := x509.CreateCertificate(rand.Reader, template, template, public, private)
	return tls.Certificate{Certificate: [][]byte{der}, PrivateKey: private}, err
}
