package cli

import (
	"context"
	"crypto/x509"
	"errors"
	"slices"
	"sync"
	"time"

	"incusd/api"
	"incusd/client"
	"incusd/cmd/incus/internal/conf"
)

// A Connection is a remote for which a client was made.
type Connection struct {
	Name   string
	Client *client.Client
	Remote conf.Remote
	// TLS says how to reach the remote over TLS. It is zero for a socket.
	TLS client.Remote

	mu sync.Mutex
	// address is the address of the last connection, and cert the certificate that was shown there. Both are empty
	// for a socket.
	address string
	cert    *x509.Certificate
	// newCert is the certificate that has replaced the saved one; nil if none has. led is true if the server has shown
	// it, and false if this command has supplied it.
	newCert  *x509.Certificate
	endorsed bool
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

// recordUploaded notes a certificate that this command has given to the servers itself.
func (u *Connection) recordUploaded(next *x509.Certificate) {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.newCert, u.endorsed = next, false
}

// newCertificate returns the certificate that has replaced the saved one; nil if none has.
func (u *Connection) newCertificate() *x509.Certificate {
	u.mu.Lock()
	defer u.mu.Unlock()
	return u.newCert
}

// Peer returns the address and certificate of the last connection.
func (u *Connection) Peer() (address string, cert *x509.Certificate) {
	u.mu.Lock()
	defer u.mu.Unlock()
	return u.address, u.cert
}

// saveConnection saves what the next command should know about the remote: the address that answered, if it has changed,
// and the certificate that has replaced the saved one. If saving fails, no error is shown, because it only makes
// later commands faster.
func (a *App) saveConnection() {
	conn := a.Conn
	addr, next := conn.fallbackAddress(), conn.newCertificate()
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
		if addr != "" && slices.Contains(r.Addrs, addr) {
			r.LastWorking = addr
			c.Put(conn.Name, r)
		}
		return nil
	})
	if err == nil && next != nil && conn.isEndorsed() {
		a.Warnf("the certificate of remote %q was replaced, and its former key endorses the new one, which is kept from now on: %s", conn.Name, client.Fingerprint(next))
	}
}

func (u *Connection) isEndorsed() bool {
	u.mu.Lock()
	defer u.mu.Unlock()
	return u.endorsed
}

// UpdatePinnedCertificate saves the new certificate of the servers of the used remote. They have told it over a connection
// with a verified certificate. It does nothing if no certificate was saved before.
func (a *App) UpdatePinnedCertificate(certificate string) {
	cert, err := ParseCertificate(certificate)
	if err == nil && a.Conn.TLS.Pinned != nil {
		a.Conn.recordUploaded(cert)
	}
}

// fallbackAddress returns the URL of the address that answered, if it was not the first one that was tried; otherwise "".
func (u *Connection) fallbackAddress() string {
	address, _ := u.Peer()
	for i, addr := range u.Remote.OrderedAddrs() {
		if host, err := hostPort(addr); err == nil && host == address && i > 0 {
			return addr
		}
	}
	return ""
}

// trustCheckTimeout limits the question why a server has refused a command, because the refusal itself is known already.
const trustCheckTimeout = 5 * time.Second

// explainUntrusted adds to a remote's refusal that the server does not trust this client at all, if that is the reason.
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
		WithHint("it was removed there, or never added, or has expired. Let an administrator run \"incus config trust add NAME\" and use the token here: "+
			"incus remote remove %s; incus remote add %s TOKEN", a.Conn.Name, a.Conn.Name)
}
