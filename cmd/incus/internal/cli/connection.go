package cli

import (
	"context"
	"crypto/x509"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"incusd/api"
	"incusd/client"
	"incusd/cmd/incus/internal/conf"
)

// A Connection records which remote a command uses and what it learns about that remote.
type Connection struct {
	Name   string
	Client *client.Client
	Remote conf.Remote
	// TLS holds the TLS settings. It is zero for a Unix socket.
	TLS client.Remote

	// skipped is set once the user was told why a server that answers was not used.
	skipped atomic.Bool

	mu sync.Mutex
	// address and cert identify the peer of the latest connection. Both are zero for a Unix socket.
	address string
	cert    *x509.Certificate
	// newCert replaces the pinned certificate, or is nil. endorsed is true if the server presented it, and false if
	// this command uploaded it.
	newCert  *x509.Certificate
	endorsed bool
	// members has the addresses of the cluster's members, or is nil if the server has not sent them.
	members []string
}

func (u *Connection) recordPeer(address string, cert *x509.Certificate) {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.address, u.cert = address, cert
}

func (u *Connection) recordEndorsed(next *x509.Certificate) {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.newCert, u.endorsed = next, true
}

// recordUploaded records a certificate that this command uploaded to the server.
func (u *Connection) recordUploaded(next *x509.Certificate) {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.newCert, u.endorsed = next, false
}

// newCertificate returns the replacement of the pinned certificate, or nil, and whether the server presented it.
func (u *Connection) newCertificate() (next *x509.Certificate, endorsed bool) {
	u.mu.Lock()
	defer u.mu.Unlock()
	return u.newCert, u.endorsed
}

// Peer returns the address and certificate of the latest connection.
func (u *Connection) Peer() (address string, cert *x509.Certificate) {
	u.mu.Lock()
	defer u.mu.Unlock()
	return u.address, u.cert
}

// saveConnection saves the remote's last working address and its replacement certificate, if either has changed. Errors
// are ignored, because saving only speeds up later commands.
func (a *App) saveConnection() {
	conn := a.Conn
	addr := conn.fallbackAddress()
	if configured := conn.bypassedAddress(addr); configured != "" {
		if !conn.skipped.Load() {
			a.Warnf("remote %q did not answer at %s, so the member at %s was used", conn.Name, configured, addr)
		}
		addr = "" // the next command tries the user's choice first again: some keys belong to one member
	}
	next, endorsed := conn.newCertificate()
	if addr == "" && next == nil {
		return
	}
	err := a.UpdateConfig(func(c *conf.Config) error {
		r, known := c.Remote(conn.Name)
		if !known || r.Global {
			return errors.New("it is not ours any longer")
		}
		if next != nil {
			if err := c.SaveServerCert(conn.Name, next); err != nil {
				return err
			}
		}
		if addr != "" && slices.Contains(r.CurrentAddrs(), addr) {
			r.LastWorking = addr
			c.Put(conn.Name, r)
		}
		return nil
	})
	if err == nil && next != nil && endorsed {
		a.Warnf("the certificate of remote %q was replaced; the previous key endorses the new certificate, which is now pinned: %s", conn.Name, client.Fingerprint(next))
	}
}

// UpdatePinnedCertificate pins a new certificate for the current remote when the command finishes. The certificate must
// come from, or have been sent over, a verified connection. It does nothing if no certificate is pinned.
func (a *App) UpdatePinnedCertificate(certificate string) {
	cert, err := ParseCertificate(certificate)
	if err == nil && a.Conn.TLS.Pinned != nil {
		a.Conn.recordUploaded(cert)
	}
}

// fallbackAddress returns the URL that responded, or "" if it was the first one tried.
func (u *Connection) fallbackAddress() string {
	address, _ := u.Peer()
	for i, addr := range u.Remote.OrderedAddrs() {
		if host, err := hostPort(addr); err == nil && host == address && i > 0 {
			return addr
		}
	}
	return ""
}

// trustCheckTimeout bounds the request in explainUntrusted, which only refines an existing error.
const trustCheckTimeout = 5 * time.Second

// explainUntrusted extends an authorization error if the server does not trust this client at all.
func (a *App) explainUntrusted(ctx context.Context, err error) error {
	address, _ := a.Conn.Peer()
	if !errors.Is(err, api.NotAuthorized) || address == "" || a.Conn.Client == nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, trustCheckTimeout)
	defer cancel()
	server, _, probeErr := a.Conn.Client.Server(ctx)
	if probeErr != nil || server.Auth == AuthTrusted {
		return err
	}
	fingerprint := "that it shows"
	if own, ownErr := a.Config().ClientCert(a.Conn.Name); ownErr == nil && own != nil {
		fingerprint = client.Fingerprint(own.TLS.Leaf)
	}
	return api.Errorf(api.NotAuthorized, "%v: the server of remote %q does not trust this client (certificate %s)", err, a.Conn.Name, fingerprint).
		WithHint("the certificate was removed, was never added, or has expired. Ask an administrator to run \"incus config trust add NAME\", then use the token: incus remote remove %s; incus remote add %s TOKEN", a.Conn.Name, a.Conn.Name)
}
