package trust

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"strings"
	"time"

	"incusd/api"
	"incusd/internal/shared/endorsement"
	"incusd/internal/shared/pathmtu"
)

// MemberServerName is the server name that members use when they call each other. A listener that is called by this
// name shows the member's own certificate, as the replicated store does. So calls between members do not depend on
// the cluster's certificate: it can be replaced, or even stolen.
const MemberServerName = "member.incus.internal"

// A Pin says to which server a client talks, and which certificate the client shows.
type Pin struct {
	// Known are the accepted fingerprints. The server's certificate must have one of them, or be endorsed by the key
	// of such a certificate; see package endorsement.
	Known []string
	// Own returns the certificate that the client shows; nil for none.
	Own func() *tls.Certificate
	// Now is the clock for the dates of endorsements; nil means time.Now.
	Now func() time.Time
	// ServerName, if set, is sent to the server. It is not compared with the server's certificate.
	ServerName string
}

// TLS returns the configuration of a client that talks only to the server of the pin. The name or address by which
// the server is called does not matter, and neither do the dates of its certificate: the fingerprint alone decides.
// Other servers are refused with api.FingerprintMatch.
func (p Pin) TLS() *tls.Config {
	if p.Now == nil {
		p.Now = time.Now
	}
	config := &tls.Config{
		MinVersion: tls.VersionTLS13,
		ServerName: p.ServerName,
		// The usual verification needs a name and an authority, and here there are none. VerifyConnection is also
		// called when a session is resumed.
		InsecureSkipVerify: true,
		VerifyConnection:   func(state tls.ConnectionState) error { return p.verify(state.PeerCertificates) },
	}
	if p.Own != nil {
		config.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return p.Own(), nil }
	}
	return config
}

func (p Pin) verify(chain []*x509.Certificate) error {
	if len(chain) == 0 {
		return errors.New("the server presented no certificate")
	}
	for _, known := range p.Known {
		if endorsement.Follow(chain, known, p.Now()) == nil {
			return nil
		}
	}
	return api.Errorf(api.FingerprintMatch, "The server presented the certificate %s, expected %s", Fingerprint(chain[0]), strings.Join(p.Known, " or ")).
		WithHint("unless the certificate was changed intentionally, the connection may be intercepted")
}

// RemoteCertificate returns the server's own certificate at addr (host:port), even if the server presents that of a
// cluster to clients. It works like RemoteChain.
func RemoteCertificate(
	ctx context.Context, dial func(ctx context.Context, network, addr string) (net.Conn, error), addr string,
) (*x509.Certificate, error) {
	chain, err := remoteChain(ctx, dial, addr, MemberServerName)
	if err != nil {
		return nil, err
	}
	return chain[0], nil
}

// RemoteChain returns the certificate that the server at addr (host:port) shows, and those that the server sends with
// it. It does not check them: the caller must compare the fingerprint, or follow the endorsements. It connects with
// dial, or directly if dial is nil, and never through a proxy. It blocks until the handshake is done or ctx ends.
// If the handshake stalls, the error wraps a *pathmtu.StallError.
func RemoteChain(
	ctx context.Context, dial func(ctx context.Context, network, addr string) (net.Conn, error), addr string,
) ([]*x509.Certificate, error) {
	return remoteChain(ctx, dial, addr, "")
}

func remoteChain(
	ctx context.Context, dial func(ctx context.Context, network, addr string) (net.Conn, error), addr, serverName string,
) ([]*x509.Certificate, error) {
	if dial == nil {
		dial = new(net.Dialer).DialContext
	}
	raw, err := dial(ctx, "tcp", addr)
	if err != nil {
		return nil, fmt.Errorf("read the certificate of %s: %w", addr, err)
	}
	// The connection is closed without TLS's goodbye, which would wait for a server that has stopped reading.
	defer raw.Close()
	certs, err := pathmtu.Chain(ctx, raw, serverName)
	if err != nil {
		return nil, fmt.Errorf("read the certificate of %s: %w", addr, err)
	}
	if len(certs) == 0 {
		return nil, fmt.Errorf("read the certificate of %s: the server presented none", addr)
	}
	return certs, nil
}
