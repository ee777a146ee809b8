package simplestreams

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"net/url"
	"syscall"
	"time"

	"incusd/api"
)

// A Guard says where a client may go when it gets files for somebody. Its zero value allows everything.
type Guard struct {
	// URL refuses a URL before it is asked. It is called for the first one and for each one to which a server redirects.
	URL func(*url.URL) error
	// Address refuses an address before a connection to it is made. host has the name and port for which it is one.
	Address func(host string, address netip.Addr) error
	// Unreachable, if set, takes the place of every error of a connection that could not be made. So nobody learns by
	// asking which addresses answer.
	Unreachable error
	// Dial takes the place of the network of this machine, if it is not nil.
	Dial func(ctx context.Context, network, host string) (net.Conn, error)
	// Proxy chooses the proxy for a request, as in http.Transport. The default is http.ProxyFromEnvironment.
	Proxy func(*http.Request) (*url.URL, error)
	// Trusted reports whether a host, with its port, is exempt from Address. Only such hosts are passed to a proxy by
	// name while Address is set.
	Trusted func(host string) bool
}

// checksAddress reports whether Address applies to a host.
func (g Guard) checksAddress(host string) bool {
	return g.Address != nil && (g.Trusted == nil || !g.Trusted(host))
}

// NewClient returns a client for files of image servers, which speaks HTTPS only, and which gives up a server that is too
// slow. If certificate is not empty, the server must show exactly that one, in PEM; otherwise one that the system trusts.
func NewClient(certificate string, guard Guard) (*http.Client, error) {
	if guard.Proxy == nil {
		guard.Proxy = http.ProxyFromEnvironment
	}
	t := &http.Transport{
		DialContext: guard.dial, TLSClientConfig: &tls.Config{MinVersion: tls.VersionTLS12},
		TLSHandshakeTimeout: 10 * time.Second, DisableKeepAlives: true, MaxResponseHeaderBytes: 256 << 10,
	}
	if certificate != "" {
		var err error
		if t.TLSClientConfig, err = pinned(certificate); err != nil {
			return nil, err
		}
	}
	return &http.Client{Transport: guarded{t, guard}, CheckRedirect: func(r *http.Request, via []*http.Request) error {
		if r.URL.Scheme != "https" || len(via) > 5 {
			return errors.New("the server redirected to a location that is not allowed")
		}
		return nil
	}}, nil
}

// guarded judges each request before it is sent.
type guarded struct {
	direct *http.Transport
	guard  Guard
}

func (g guarded) RoundTrip(r *http.Request) (*http.Response, error) {
	if g.guard.URL != nil {
		if err := g.guard.URL(r.URL); err != nil {
			return nil, err
		}
	}
	proxy, err := g.guard.Proxy(r)
	if err != nil {
		return nil, g.guard.hide(err)
	}
	if proxy == nil {
		return steadily(g.direct, r)
	}
	answer, err := g.viaProxy(proxy, r)
	if err != nil {
		return nil, g.guard.hide(fmt.Errorf("via proxy %s://%s: %w", proxy.Scheme, proxy.Host, err))
	}
	return answer, nil
}

// dial connects to a host. The address is judged after the name was looked up, since a name may have another address each
// time.
func (g Guard) dial(ctx context.Context, network, host string) (net.Conn, error) {
	if g.Dial != nil {
		return g.Dial(ctx, network, host)
	}
	// The first verification would read the system's authorities within the handshake's timeout, which takes a slow host seconds.
	_, _ = x509.SystemCertPool() // the verification reports a failure
	dialer := &net.Dialer{Timeout: 10 * time.Second}
	if g.checksAddress(host) {
		dialer.Control = func(_, address string, _ syscall.RawConn) error {
			at, err := netip.ParseAddrPort(address)
			if err != nil {
				return err
			}
			return g.Address(host, at.Addr().Unmap())
		}
	}
	conn, err := dialer.DialContext(ctx, network, host)
	if err != nil && ctx.Err() == nil {
		err = g.hide(err)
	}
	return conn, err
}

func (g Guard) hide(err error) error {
	if g.Unreachable != nil {
		return g.Unreachable
	}
	return err
}

var errWrongCertificate = errors.New("the image server presented an unexpected certificate")

// pinned returns a configuration that accepts only one certificate, whatever its names and dates are.
func pinned(certificate string) (*tls.Config, error) {
	block, _ := pem.Decode([]byte(certificate))
	if block == nil {
		return nil, api.Errorf(api.CertInvalid, "The image server's certificate is not PEM-encoded")
	}
	want, err := x509.ParseCertificate(block.Bytes)
	if err != nil {
		return nil, api.Errorf(api.CertInvalid, "Cannot parse the image server's certificate: %v", err)
	}
	return &tls.Config{
		MinVersion:         tls.VersionTLS12,
		InsecureSkipVerify: true, // the comparison takes its place
		VerifyConnection: func(state tls.ConnectionState) error {
			if len(state.PeerCertificates) == 0 || !state.PeerCertificates[0].Equal(want) {
				return errWrongCertificate
			}
			return nil
		},
	}, nil
}
