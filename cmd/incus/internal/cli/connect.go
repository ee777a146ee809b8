package cli

import (
	"cmp"
	"crypto/x509"
	"errors"
	"net"
	"net/url"
	"strconv"
	"strings"

	"incusd/api"
	"incusd/client"
	"incusd/cmd/incus/internal/conf"
)

// LocalRemote is the name of the remote for the local Unix socket.
const LocalRemote = conf.Local

// ParseRemote splits "[remote:]name". A prefix that contains a slash or an equals sign is not a remote.
func (a *App) ParseRemote(arg string) (remote, name string, err error) {
	before, after, found := strings.Cut(arg, ":")
	if !found || strings.Contains(before, "=") {
		return a.DefaultRemote(), arg, nil
	}
	if _, known := a.Config().Remote(before); known {
		return before, after, nil
	}
	if strings.Contains(before, "/") {
		return a.DefaultRemote(), arg, nil
	}
	return "", "", a.UnknownRemoteError(before)
}

// UnknownRemoteError returns the error for a remote that is not configured.
func (a *App) UnknownRemoteError(name string) error {
	err := api.Errorf(api.NotFound, "The remote %q doesn't exist", name)
	if a.forceLocal {
		return err.WithHint("--force-local ignores the remotes in config.yml")
	}
	if r, ok := conf.Defaults().Remote(name); ok && r.Protocol == conf.ProtocolOCI { // the configuration is older than that default
		return err.WithHint("to add it: incus remote add %s %s --protocol oci", name, r.Addrs[0])
	}
	return err.WithHint("known remotes: %s; to add it: incus remote add %s ADDRESS", strings.Join(a.Config().Names(), ", "), cmp.Or(name, "NAME"))
}

// Connect parses "[remote:]name" and returns a client for the remote, and the name.
func (a *App) Connect(arg string) (*client.Client, string, error) {
	remote, name, err := a.ParseRemote(arg)
	if err != nil {
		return nil, "", err
	}
	c, err := a.ConnectRemote(remote)
	return c, name, err
}

// ConnectLeading consumes an optional first argument "remote:". It returns a client for that remote and the remaining
// arguments.
func (a *App) ConnectLeading(args []string) (*client.Client, []string, error) {
	remote := ""
	if len(args) > 0 && strings.HasSuffix(args[0], ":") && !strings.Contains(args[0], "=") {
		remote, args = args[0], args[1:]
	}
	c, _, err := a.Connect(remote)
	return c, args, err
}

// SplitRemoteFilter splits the remote off the first filter of a list: "images:debian" becomes "images:" and "debian".
// Names contain no colon, so the prefix is a remote unless it is part of a regular expression.
func (a *App) SplitRemoteFilter(args []string) ([]string, error) {
	if len(args) == 0 {
		return args, nil
	}
	remote, filter, found := strings.Cut(args[0], ":")
	if !found || filter == "" || strings.ContainsAny(remote, "=()[]|^?*") {
		return args, nil
	}
	if _, known := a.Config().Remote(remote); !known {
		return nil, a.UnknownRemoteError(remote)
	}
	return append([]string{remote + ":", filter}, args[1:]...), nil
}

// ConnectFiltered parses the arguments of a list command. It returns a client for the optional remote, and the filters.
func (a *App) ConnectFiltered(args []string) (*client.Client, []string, error) {
	args, err := a.SplitRemoteFilter(args)
	if err != nil {
		return nil, nil, err
	}
	return a.ConnectLeading(args)
}

// ConnectOnly is ConnectLeading for commands that take no other argument.
func (a *App) ConnectOnly(args []string) (*client.Client, error) {
	c, rest, err := a.ConnectLeading(args)
	if err == nil && len(rest) > 0 {
		err = api.Errorf(api.BadRequest, "%q is not a remote", rest[0]).WithHint("a remote ends with a colon: %s:", LocalRemote)
	}
	return c, err
}

// ConnectLocal returns a client for the local daemon, regardless of the default remote.
func (a *App) ConnectLocal() *client.Client { return a.LocalClient(a.ClientOptions()) }

// ClientOptions returns the options that route a client's warnings and debug log to stderr.
func (a *App) ClientOptions() client.Options {
	return client.Options{OnStale: a.warnStale, OnWarning: a.warnUnsupported, Logger: a.logger()}
}

// ConnectRemote returns a client for the named remote. The project comes from --project, else from the remote's
// configuration, else from the socket.
func (a *App) ConnectRemote(name string) (*client.Client, error) {
	r, known := a.Config().Remote(name)
	if !known {
		return nil, a.UnknownRemoteError(name)
	}
	c, err := a.newClient(name, r)
	if err != nil {
		return nil, err
	}
	if project := cmp.Or(a.Project, r.Project); project != "" {
		c = c.WithProject(project)
	}
	a.Conn.Client = c
	return c, nil
}

// newClient returns a client for r without selecting a project.
func (a *App) newClient(name string, r conf.Remote) (*client.Client, error) {
	switch {
	case r.Public, r.Protocol != conf.ProtocolIncus:
		return nil, api.Errorf(api.BadRequest, "The remote isn't a private server").
			WithHint("%s is a public image server; this command needs a server that trusts this client", name)
	case r.AuthType != "" && r.AuthType != AuthTLS:
		return nil, UnsupportedAuthError(r.AuthType)
	case len(r.Addrs) == 0:
		return nil, api.Errorf(api.ConfigInvalid, "The remote %q has no address", name).WithHint("set one: incus remote set-urls %s ADDRESS", name)
	}
	a.Conn = &Connection{Name: name, Remote: r}
	switch {
	case r.Static:
		return a.LocalClient(a.ClientOptions()), nil
	case r.Unix():
		return a.ConnectSocket(r.Addrs[0]), nil
	}
	cert, err := a.Config().ServerCert(name)
	if err != nil {
		return nil, err
	}
	own, err := a.ClientCert(name)
	if err != nil {
		return nil, err
	}
	if a.Conn.TLS, err = a.TLSRemote(a.Conn, cert, own); err != nil {
		return nil, err
	}
	return a.Conn.TLS.Client(a.ClientOptions()), nil
}

// ConnectSocket returns a client for a Unix socket URL; "unix://" selects the default socket.
func (a *App) ConnectSocket(addr string) *client.Client {
	path := strings.TrimPrefix(strings.TrimPrefix(addr, "unix:"), "//")
	if path == "" {
		return a.LocalClient(a.ClientOptions())
	}
	return client.Unix(path, a.ClientOptions())
}

// TLSRemote returns the TLS settings for conn. pinned is nil if the server certificate is signed by a CA.
func (a *App) TLSRemote(conn *Connection, pinned *x509.Certificate, own *conf.ClientCert) (client.Remote, error) {
	remote := client.Remote{
		Name: conn.Name, Pinned: pinned, Connected: conn.recordPeer, Moved: conn.recordEndorsed, Members: conn.recordMembers,
		LeftOut: func(address string, cause error) {
			conn.skipped.Store(true)
			a.Warnf("%s was skipped: %v", address, cause)
		},
	}
	for _, addr := range conn.Remote.OrderedAddrs() {
		address, err := hostPort(addr)
		if err != nil {
			return remote, err
		}
		remote.Addresses = append(remote.Addresses, address)
		if isStandIn(conn.Remote, addr) {
			remote.StandIns = append(remote.StandIns, address)
		}
	}
	if own != nil {
		remote.Own, remote.Roots = &own.TLS, own.Roots
	}
	return remote, nil
}

// ClientCert returns the client certificate for the named remote.
func (a *App) ClientCert(name string) (*conf.ClientCert, error) {
	cert, err := a.Config().ClientCert(name)
	if cert == nil && err == nil {
		err = api.Errorf(api.CertInvalid, "Missing TLS client certificate and key").
			WithHint("generate them: incus remote generate-certificate; then add the new certificate to the server's trust store")
	}
	return cert, err
}

// hostPort returns the host:port of a remote's URL.
func hostPort(addr string) (string, error) {
	u, err := url.Parse(addr)
	if err != nil || u.Scheme != "https" || u.Host == "" {
		return "", api.Errorf(api.AddressInvalid, "Invalid address %q of a remote", addr).WithHint("use https://HOST:PORT, or unix://PATH")
	}
	return client.CanonicalAddress(u.Host), nil
}

// Authentication states and methods in the response to GET /1.0.
const (
	AuthTrusted   = "trusted"
	authUntrusted = "untrusted"
	AuthTLS       = "tls"
)

// UnsupportedAuthError returns the error for an authentication type other than AuthTLS.
func UnsupportedAuthError(kind string) error {
	return api.Errorf(api.NotImplemented, "Authentication type '%s' is not supported by this client", kind).
		WithHint("use tls, which needs a certificate and a token: incus config trust add NAME on the server")
}

// ValidateAddress rejects an address that other servers cannot connect to.
func ValidateAddress(text string) error {
	host, port, err := net.SplitHostPort(client.CanonicalAddress(text))
	if n, atoiErr := strconv.Atoi(port); atoiErr == nil && (n < 1 || n > 65535) {
		return errors.New("A port is a number from 1 to 65535")
	}
	const invalid = "Invalid IP address or DNS name"
	ip := net.ParseIP(host)
	before, _, hasSlash := strings.Cut(text, "/")
	switch {
	case hasSlash && net.ParseIP(before) != nil:
		return errors.New(invalid + ": omit the prefix length, as in " + before)
	case strings.Contains(text, "://"):
		return errors.New(invalid + ": omit the scheme, and give only HOST or HOST:PORT")
	case err != nil, text == "", strings.ContainsAny(host, " \t/"):
		return errors.New(invalid)
	case host == "", ip.IsUnspecified():
		return errors.New(invalid + ": other hosts cannot connect to a wildcard; give one address of the server")
	case ip == nil && strings.Trim(host, "0123456789.") == "":
		return errors.New(invalid + ": an IPv4 address is four numbers from 0 to 255")
	}
	return nil
}

// ConnectInstance is Connect for an instance: it rejects an empty name.
func (a *App) ConnectInstance(arg string) (*client.Client, string, error) {
	c, name, err := a.Connect(arg)
	if err == nil && name == "" {
		err = api.Errorf(api.BadRequest, "Missing instance name").WithHint("see incus list")
	}
	return c, name, err
}
