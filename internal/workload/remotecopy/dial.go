package remotecopy

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"net"
	"net/http"
	"net/url"
	"strings"
	"time"

	"github.com/coder/websocket"
	"github.com/google/uuid"

	"incusd/api"
	"incusd/internal/state"
	"incusd/internal/trust"
	"incusd/internal/workload/egress"
)

// dialTimeout bounds the opening of one WebSocket. It leaves the client time to try other addresses within connectTimeout.
const dialTimeout = 8 * time.Second

// A Dialer connects to an operation in another cluster, without a client certificate.
type Dialer struct {
	url         *url.URL
	certificate *x509.Certificate
	secrets     map[string]string
	dial        func(ctx context.Context, network, address string) (net.Conn, error)
	view        *state.View
	// publicOnly is set for a restricted client.
	publicOnly bool
}

// NewDialer validates the operation that a client has named. It does not connect.
func (s *Service) NewDialer(view *state.View, to api.RemoteOperation, by *api.EventRequestor) (*Dialer, error) {
	d := &Dialer{secrets: to.Secrets, dial: s.cfg.Dial, view: view, publicOnly: view.IsLimited(by)}
	var err error
	if d.url, err = websocketURL(to.Operation); err != nil {
		return nil, err
	}
	if d.certificate, err = trust.ParseCertificate(to.Certificate); err != nil {
		return nil, api.Errorf(api.CertInvalid, "The certificate of the other server is missing or invalid").WithHint("pass environment.certificate from its GET /1.0")
	}
	for _, name := range []string{api.SocketControl, api.SocketData} {
		if to.Secrets[name] == "" {
			return nil, api.Errorf(api.BadRequest, "Missing migration secret %q", name).WithHint("pass the metadata of the other server's operation as secrets")
		}
	}
	return d, nil
}

func websocketURL(operation string) (*url.URL, error) {
	if u, err := url.Parse(operation); err == nil && u.Scheme == "https" && u.Hostname() != "" {
		if id, ok := strings.CutPrefix(u.Path, "/1.0/operations/"); ok && uuid.Validate(id) == nil {
			return &url.URL{Scheme: u.Scheme, Host: u.Host, Path: u.Path + "/websocket"}, nil
		}
	}
	return nil, api.Errorf(api.BadRequest, "Invalid operation URL: expected https://HOST:PORT/1.0/operations/ID")
}

// Open implements Link.Open.
func (d *Dialer) Open(ctx context.Context, name string) (*websocket.Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, dialTimeout)
	defer cancel()
	transport := &http.Transport{DialContext: d.connect, TLSHandshakeTimeout: dialTimeout, TLSClientConfig: &tls.Config{
		MinVersion:         tls.VersionTLS13,
		InsecureSkipVerify: true, // the pin replaces the verification
		VerifyConnection: func(state tls.ConnectionState) error {
			if len(state.PeerCertificates) == 0 || !state.PeerCertificates[0].Equal(d.certificate) {
				return errors.New("the server presented an unexpected certificate")
			}
			return nil
		},
	}}
	defer transport.CloseIdleConnections()
	client := &http.Client{Transport: transport, CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }}
	target := *d.url
	target.RawQuery = url.Values{"secret": {d.secrets[name]}}.Encode()
	conn, response, err := websocket.Dial(ctx, target.String(), &websocket.DialOptions{HTTPClient: client})
	switch {
	case err == nil:
		return conn, nil
	case response != nil:
		return nil, api.Errorf(api.Unavailable, "The server %s refused the connection to its operation (HTTP status %d)", d.url.Host, response.StatusCode).
			WithHint("its secrets work once, within %s; repeat the command", connectTimeout)
	}
	return nil, d.errUnreachable(err)
}

// errUnreachable begins with the words after which Incus's client tries the next address.
func (d *Dialer) errUnreachable(err error) error {
	if d.publicOnly { // the cause would tell which names and ports exist
		return api.Errorf(api.AddressUnreach, "Unable to connect to %s: it is unreachable, or not a public address", d.url.Host).
			WithDetail(api.RemoteUnreachable).
			WithHint("a restricted client can direct the server only to public addresses; use --mode relay")
	}
	cause := "the WebSocket handshake failed"
	if request := new(url.Error); errors.As(err, &request) { // its own text has the secret
		cause = request.Err.Error()
	}
	return api.Errorf(api.AddressUnreach, "Unable to connect to %s: %s", d.url.Host, printable(cause)).
		WithDetail(api.RemoteUnreachable).
		WithHint("if only the other direction is open, switch between --mode pull and --mode push; --mode relay sends the data through the client")
}

// connect resolves a restricted client's host name itself, so that the checked address is the one that is used.
func (d *Dialer) connect(ctx context.Context, network, address string) (net.Conn, error) {
	if !d.publicOnly {
		return d.dial(ctx, network, address)
	}
	host, port, err := net.SplitHostPort(address)
	if err != nil {
		return nil, err
	}
	addresses, _ := net.DefaultResolver.LookupNetIP(ctx, "ip", host) // errUnreachable hides all causes
	for _, ip := range addresses {
		if !egress.Allowed(d.view, ip) {
			continue
		}
		if conn, err := d.dial(ctx, network, net.JoinHostPort(ip.Unmap().String(), port)); err == nil {
			return conn, nil
		}
	}
	return nil, errors.New("no public address answered")
}
