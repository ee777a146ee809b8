package client

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/http/httptrace"
	"net/url"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"incusd/api"
	"incusd/internal/shared/endorsement"
)

// connectLimit limits the attempt to connect to one address, with the handshake. So an address that does not answer
// leaves time for the next one.
const connectLimit = 5 * time.Second

// A Remote is a server, or the members of one cluster. It can be reached at any of its addresses.
type Remote struct {
	// Name is the remote's name in errors.
	Name string
	// Addresses are host:port. Each new connection tries them one after the other. There must be at least one.
	Addresses []string
	// StandIns are those of Addresses that the user has not named. Their members refuse to change their own settings; see
	// api.StandInHeader.
	StandIns []string
	// Pinned is the certificate that the server shows, or an earlier one that has endorsed it. Nil means that an
	// authority must have signed the server's certificate.
	Pinned *x509.Certificate
	// Moved, if not nil, is called when the server shows another certificate, which the pinned one endorses. The
	// caller should then save the new certificate.
	Moved func(next *x509.Certificate)
	// Successor is accepted as well. It is a certificate that the server will show in a moment. Usually it is nil.
	Successor *x509.Certificate
	// Fingerprint, if not empty, comes from a token. Then the only accepted certificates are the one with that
	// fingerprint and those that it endorses.
	Fingerprint string
	// Roots are the authorities for servers without a pin. Nil means those of this machine.
	Roots *x509.CertPool
	// Own is the certificate that the client shows; nil for none.
	Own *tls.Certificate
	// Connected, if not nil, is called for each new connection, with the address and the certificate that the server
	// has shown.
	Connected func(address string, cert *x509.Certificate)
	// LeftOut, if not nil, is called when the server at address was skipped, and another server has answered the
	// request. The skipped server takes no part in the cluster any more, has no quorum, or does not know this
	// client; why has its answer.
	LeftOut func(address string, why error)
	// Members, if not nil, is called once with the addresses of all members of the cluster, as host:port. They come with the
	// response to another request. Incus and a standalone server send none, and neither does a member without a leader.
	Members func(addresses []string)
}

// Client returns a client of r. It does not connect yet. If a connection is lost, the client connects to the first
// address that answers, beginning with the last one that worked.
func (r Remote) Client(opts Options) *Client {
	base := url.URL{Scheme: "https", Host: r.Addresses[0]}
	c := newClient(base, r.String(), opts)
	d := &remoteDialer{Remote: r, dial: opts.dialer()}
	c.http.Transport = &remoteTransport{dialer: d, Transport: &http.Transport{
		DialTLSContext:      d.connect,
		IdleConnTimeout:     idleTimeout,
		MaxIdleConnsPerHost: maxIdle,
	}}
	return c
}

func (r Remote) String() string {
	if len(r.Addresses) == 1 {
		return fmt.Sprintf("remote %s (%s)", r.Name, r.Addresses[0])
	}
	return "remote " + r.Name
}

// remoteDialer opens the connections to a remote.
type remoteDialer struct {
	Remote
	dial DialFunc
	good atomic.Int64 // index of the address that worked last

	mu sync.Mutex
	// apart has the addresses whose servers are skipped, and why.
	apart map[string]error
}

// connect tries the addresses one after the other, and returns the first connection to the right server. It ignores
// the address that net/http passes, which is only the first one.
func (d *remoteDialer) connect(ctx context.Context, network, _ string) (net.Conn, error) {
	failed := &unreachedError{remote: d.Remote.Name}
	first := int(d.good.Load())
	for i := range d.Addresses {
		at := (first + i) % len(d.Addresses)
		if why := d.leftOut(d.Addresses[at]); why != nil {
			failed.add(d.Addresses[at], why)
			continue
		}
		conn, err := d.try(ctx, network, d.Addresses[at])
		if err == nil {
			d.good.Store(int64(at))
			return conn, nil
		}
		if ctx.Err() != nil {
			return nil, err
		}
		failed.add(d.Addresses[at], err)
	}
	d.forgive()
	return nil, failed
}

// try connects to one address, within connectLimit. The lookup of a host name does not count, because the resolver waits as long
// for a dead name server before it asks the next. The timeouts of the resolver and the dialer limit the lookup.
func (d *remoteDialer) try(ctx context.Context, network, address string) (net.Conn, error) {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	limit := time.AfterFunc(connectLimit, func() { cancel(&silentError{connectLimit}) })
	defer limit.Stop()
	ctx = httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{
		DNSStart: func(httptrace.DNSStartInfo) { limit.Stop() },
		DNSDone:  func(httptrace.DNSDoneInfo) { limit.Reset(connectLimit) },
	})
	conn, err := d.dial(ctx, network, address)
	if err != nil {
		return nil, causeOf(ctx, err)
	}
	session := tls.Client(conn, d.config(address))
	if err := session.HandshakeContext(ctx); err != nil {
		conn.Close()
		return nil, causeOf(ctx, err)
	}
	chain := session.ConnectionState().PeerCertificates
	// Only after the handshake it is proved that the server has the key of its certificate. While judge is called,
	// the certificate is only a claim.
	if d.Moved != nil && d.followed(chain) {
		d.Moved(chain[0])
	}
	if d.Connected != nil {
		d.Connected(address, chain[0])
	}
	return &remoteConn{session, address}, nil
}

// causeOf returns the cause of a context that has ended because a server was silent. Otherwise it returns err.
func causeOf(ctx context.Context, err error) error {
	if silent, ok := errors.AsType[*silentError](context.Cause(ctx)); ok {
		return silent
	}
	return err
}

// config returns the TLS configuration for one handshake. judge checks the certificate.
func (d *remoteDialer) config(address string) *tls.Config {
	host, _, err := net.SplitHostPort(address)
	if err != nil {
		host = address
	}
	config := &tls.Config{
		MinVersion:         tls.VersionTLS13,
		ServerName:         d.serverNames(host)[0],
		InsecureSkipVerify: true,
		VerifyConnection:   func(state tls.ConnectionState) error { return d.judge(state.PeerCertificates, address, host) },
	}
	if d.Own != nil {
		config.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return d.Own, nil }
	}
	return config
}

// serverNames returns the names of which the server's certificate must have one. With a pin, the first is the first
// DNS name of the pinned certificate, because the server may be reached at any address. The other is the host that is
// called.
func (r Remote) serverNames(host string) []string {
	if r.Pinned != nil && len(r.Pinned.DNSNames) > 0 {
		return []string{r.Pinned.DNSNames[0], host}
	}
	return []string{host}
}

// judge accepts the pinned certificate itself, whatever its names and dates are, and a certificate that it endorses.
// It also accepts a certificate for one of the names that the pinned certificate or an authority has signed.
func (r Remote) judge(chain []*x509.Certificate, address, host string) error {
	if len(chain) == 0 {
		return errors.New("the server presented no certificate")
	}
	refused := &UntrustedError{Address: address, Cert: chain[0], Wanted: r.Fingerprint}
	switch {
	case r.Fingerprint != "" && !leads(r.Fingerprint, chain):
		return refused
	case r.Fingerprint != "", r.Successor != nil && leads(Fingerprint(r.Successor), chain):
		return nil
	case r.Pinned != nil && leads(Fingerprint(r.Pinned), chain):
		return nil
	case r.Pinned != nil:
		refused.Wanted = Fingerprint(r.Pinned)
	}
	opts := x509.VerifyOptions{Roots: r.roots(), Intermediates: x509.NewCertPool()}
	for _, cert := range chain[1:] {
		opts.Intermediates.AddCert(cert)
	}
	for _, opts.DNSName = range r.serverNames(host) {
		_, refused.Err = chain[0].Verify(opts)
		if refused.Err == nil {
			return nil
		}
	}
	return refused
}

// followed reports whether judge has accepted chain because the pinned certificate endorses it.
func (r Remote) followed(chain []*x509.Certificate) bool {
	if r.Fingerprint != "" || r.Successor != nil && leads(Fingerprint(r.Successor), chain) || r.Pinned == nil {
		return false
	}
	return !chain[0].Equal(r.Pinned) && leads(Fingerprint(r.Pinned), chain)
}

// leads reports whether the server shows the certificate with the known fingerprint, or one that this certificate
// endorses.
func leads(known string, chain []*x509.Certificate) bool {
	return endorsement.Follow(chain, known, time.Now()) == nil
}

// roots returns the accepted authorities. A pinned certificate counts as one, even if it is not marked as an
// authority.
func (r Remote) roots() *x509.CertPool {
	if r.Pinned == nil {
		return r.Roots
	}
	pool := x509.NewCertPool()
	if r.Roots != nil {
		pool = r.Roots.Clone()
	}
	authority := *r.Pinned
	authority.IsCA, authority.KeyUsage = true, authority.KeyUsage|x509.KeyUsageCertSign
	pool.AddCert(&authority)
	return pool
}

// An UntrustedError says that a server shows a certificate that is not accepted.
type UntrustedError struct {
	Address string
	Cert    *x509.Certificate
	// Wanted is the fingerprint of the expected certificate; "" if any certificate would do that an authority has
	// signed.
	Wanted string
	// Err says why no authority has signed it; nil if none was needed.
	Err error
}

func (e *UntrustedError) Error() string {
	if e.Wanted != "" {
		return fmt.Sprintf("presented certificate %s, expected %s", Fingerprint(e.Cert), e.Wanted)
	}
	return fmt.Sprintf("presented untrusted certificate %s (%v)", Fingerprint(e.Cert), e.Err)
}

func (e *UntrustedError) Unwrap() error { return e.Err }

// Untrusted returns the certificates in the error of a request to a Remote that were shown at its addresses and not
// accepted.
func Untrusted(err error) []*UntrustedError {
	var unreached *unreachedError
	var found []*UntrustedError
	if errors.As(err, &unreached) {
		for _, e := range unreached.errs {
			if untrusted, ok := errors.AsType[*UntrustedError](e); ok {
				found = append(found, untrusted)
			}
		}
	}
	return found
}

// unreachedError says why no address of a remote could be connected to.
type unreachedError struct {
	remote   string
	problems []string
	errs     []error
}

func (e *unreachedError) add(address string, err error) {
	e.problems = append(e.problems, fmt.Sprintf("%s: %v", address, plain(err)))
	e.errs = append(e.errs, err)
}

func (e *unreachedError) Error() string { return strings.Join(e.problems, "; ") }

func (e *unreachedError) Unwrap() []error { return e.errs }

// refusal returns the error as an api.Error for people.
func (e *unreachedError) refusal() error {
	refusal := api.Errorf(api.Unavailable, "Unable to connect to remote %q: %v", e.remote, e).
		WithHint("check that the server is running and reachable, or set another address: incus remote set-urls %s ADDRESS...", e.remote)
	if len(Untrusted(e)) > 0 {
		refusal.Reason = api.FingerprintMatch
		refusal = refusal.WithHint("compare the fingerprint with that of \"incus info\" on the server; if it has a new certificate, add the remote again (incus remote remove %s); otherwise the connection may be intercepted", e.remote)
	}
	return &remoteError{refusal, e}
}

// remoteError is a refusal from which the caller can also read what was wrong at each address.
type remoteError struct {
	refusal   *api.Error
	unreached *unreachedError
}

func (e *remoteError) Error() string   { return e.refusal.Error() }
func (e *remoteError) Unwrap() []error { return []error{e.refusal, e.unreached} }
