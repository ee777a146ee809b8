package remote

import (
	"cmp"
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"incusd/api"
	"incusd/client"
	"incusd/cmd/incus/internal/cli"
	"incusd/cmd/incus/internal/conf"
	"incusd/cmd/incus/internal/prompt"
)

// addFlags are the flags of "incus remote add".
type addFlags struct {
	acceptCertificate, public bool
	token, protocol, authType string
	project, credentials      string
	tlsCert, tlsKey           string
	keepAlive                 int
}

func addCommand(a *cli.App) *cobra.Command {
	var f addFlags
	cmd := &cobra.Command{
		Use:   "add [<remote>] <address>...|<token>",
		Short: "Add a remote server or cluster",
		Long: "Add a remote server or cluster.\n\n" +
			"A trust token, issued by \"incus config trust add\" on the server, identifies the server's addresses\n" +
			"and certificate and authorizes this client, so the command does not prompt. Without a token, you\n" +
			"must confirm the fingerprint of the server certificate; \"incus info\" on the server shows it.\n\n" +
			"Addresses are tried in order, so list several members of a cluster for failover. The name is\n" +
			"optional if there is only one address.",
		Example: "  incus remote add prod eyJjbGllbnRfbmFtZSI6…\n  incus remote add prod 192.0.2.101 192.0.2.102\n" +
			"  incus remote add prod https://192.0.2.101:8443 --token eyJjbGllbnRfbmFtZSI6…",
		Args:              cli.ArgsRange(1, -1),
		ValidArgsFunction: a.CompleteArgs(),
		RunE: func(cmd *cobra.Command, args []string) error {
			name, targets := args[0], args[1:]
			if len(targets) == 0 {
				targets = args
			}
			add := &adder{app: a, Prompter: a.Prompter(), flags: f, name: name}
			return add.run(cmd.Context(), targets)
		},
	}
	flags := cmd.Flags()
	flags.BoolVar(&f.acceptCertificate, "accept-certificate", false, "Accept the server certificate without prompting")
	flags.StringVar(&f.token, "token", "", "Authenticate with the trust `TOKEN`")
	flags.StringVar(&f.protocol, "protocol", conf.ProtocolIncus, "Server `PROTOCOL`: incus, oci or simplestreams")
	flags.StringVar(&f.authType, "auth-type", "", "Authentication `TYPE`; only tls is supported")
	flags.BoolVar(&f.public, "public", false, "Add a public image server")
	flags.StringVar(&f.project, "project", "", "Use the project `NAME` on the remote")
	flags.IntVar(&f.keepAlive, "keepalive", 0, "Keepalive timeout in `SECONDS` (stored in config.yml; used only by Incus)")
	flags.StringVar(&f.credentials, "credentials-helper", "",
		"Get the credentials for an OCI registry from `PROGRAM`, a Docker credential helper")
	flags.StringVar(&f.tlsCert, "tls-cert", "", "Use the client certificate in `FILE` for this remote")
	flags.StringVar(&f.tlsKey, "tls-key", "", "Use the client key in `FILE` for this remote")
	cmd.MarkFlagsRequiredTogether("tls-cert", "tls-key")
	cli.MustCompleteFlag(cmd, "protocol", cobra.FixedCompletions([]string{conf.ProtocolIncus, conf.ProtocolOCI, conf.ProtocolSimpleStreams}, cli.NoFiles))
	cli.MustCompleteFlag(cmd, "auth-type", cobra.FixedCompletions([]string{cli.AuthTLS}, cli.NoFiles))
	return cmd
}

// An adder is one run of "incus remote add". Until the server trusts the client, it writes nothing but the client's key
// pair, so a failed or interrupted run can be repeated.
type adder struct {
	app *cli.App
	*prompt.Prompter
	flags  addFlags
	name   string
	remote conf.Remote
	// pinned is the server certificate, or nil if it is signed by a CA.
	pinned     *x509.Certificate
	clientCert *conf.ClientCert
	// provided is the server certificate that the user installed beforehand, if any.
	provided *x509.Certificate
	// clientKey is the key of clientCert if the pair is specific to this remote.
	clientKey []byte
	// fingerprint is the required fingerprint of the server certificate, or "" if unknown.
	fingerprint string
	client      *client.Client
}

func (d *adder) run(ctx context.Context, targets []string) error {
	var token *api.CertificateAddToken
	if len(targets) == 1 {
		var err error
		if token, err = parseAddToken(targets[0]); err != nil && looksLikeToken(targets[0]) {
			return err
		} // anything that is not a token is an address
	}
	if d.flags.token != "" && !d.flags.public { // public remotes need no token
		if _, err := parseAddToken(d.flags.token); err != nil {
			return err
		}
	}
	if token == nil && strings.Contains(d.name, ":") && targets[0] == d.name {
		return api.Errorf(api.NameInvalid, "Remote names may not contain colons; please provide an explicit one").
			WithHint("incus remote add NAME %s", conf.WithoutCredentials(d.name))
	}
	if token != nil && targets[0] == d.name {
		return api.Errorf(api.NameInvalid, "A remote that is added by a token needs a name").WithHint("incus remote add NAME TOKEN")
	}
	if d.repeatsRegistry(targets) {
		return nil
	}
	if err := requireUnusedName(d.app.Config(), d.name); err != nil {
		return err
	}
	if token == nil && d.flags.token == "" { // a token carries the certificate's fingerprint
		var err error
		if d.provided, err = d.app.Config().ServerCert(d.name); err != nil {
			return api.AsError(err).WithHint("replace or delete that file")
		}
		d.pinned = d.provided
	}
	d.remote = conf.Remote{
		Protocol: d.flags.protocol, AuthType: d.flags.authType, KeepAlive: d.flags.keepAlive, CredHelper: d.flags.credentials,
	}
	switch d.flags.protocol {
	case conf.ProtocolIncus:
	case conf.ProtocolOCI, conf.ProtocolSimpleStreams:
		return d.addImageServer(targets)
	default:
		return api.Errorf(api.BadRequest, "Invalid protocol: %s", d.flags.protocol).WithHint("use incus, oci or simplestreams")
	}
	if d.flags.authType != "" && d.flags.authType != cli.AuthTLS {
		return cli.UnsupportedAuthError(d.flags.authType)
	}
	if token != nil {
		return d.addByToken(ctx, token)
	}
	addrs, err := normalizeAddresses(targets)
	if err != nil {
		return err
	}
	d.remote.Addrs = addrs
	if d.remote.Unix() {
		return d.addBySocket(ctx)
	}
	return d.addByAddress(ctx)
}

// repeatsRegistry reports whether the remote exists as the same OCI registry. Instructions for Incus add the remote "docker",
// which a new configuration already has.
func (d *adder) repeatsRegistry(targets []string) bool {
	r, exists := d.app.Config().Remote(d.name)
	return exists && r.Protocol == conf.ProtocolOCI && d.flags.protocol == conf.ProtocolOCI &&
		slices.Equal(r.Addrs, targets) && r.CredHelper == d.flags.credentials
}

// parseAddToken parses a trust token. It rejects anything else locally, so that a join token is never sent to a server.
func parseAddToken(text string) (*api.CertificateAddToken, error) {
	token, err := api.ParseCertificateAddToken(text)
	if err == nil {
		return token, nil
	}
	if _, joinErr := api.ParseJoinToken(text); joinErr == nil {
		return nil, api.Errorf(api.TokenMalformed, "A join token admits a server to the cluster, not a client").
			WithHint("issue a trust token instead: incus config trust add NAME")
	}
	return nil, err
}

// looksLikeToken reports whether text is too long to be a host name: a DNS label has at most 63 bytes.
func looksLikeToken(text string) bool { return len(text) > 63 && !strings.ContainsAny(text, ".:/,") }

// addImageServer adds an image server without contacting it.
func (d *adder) addImageServer(targets []string) error {
	addrs, err := imageURLs(targets)
	if err != nil {
		return err
	}
	d.remote.Addrs, d.remote.Public = addrs, true
	return d.save()
}

// addBySocket adds a remote on a Unix socket, which needs no certificate.
func (d *adder) addBySocket(ctx context.Context) error {
	d.client = d.app.ConnectSocket(d.remote.Addrs[0])
	if _, _, err := d.client.Server(ctx); err != nil {
		return err
	}
	d.remote.AuthType = cli.AuthTLS // as Incus does
	return d.finish(ctx)
}

// addByAddress adds a remote by its HTTPS addresses.
func (d *adder) addByAddress(ctx context.Context) error {
	if err := d.loadClientCert(!d.flags.public); err != nil {
		return err
	}
	server, err := d.verifyServer(ctx)
	if err != nil {
		return err
	}
	if d.flags.public || server.Public {
		d.remote.Public, d.remote.AuthType = true, ""
		return d.save()
	}
	d.remote.AuthType = cmp.Or(d.remote.AuthType, cli.AuthTLS)
	if !slices.Contains(server.AuthMethods, d.remote.AuthType) {
		return api.Errorf(api.NotImplemented, "Authentication type '%s' not supported by server", d.remote.AuthType).
			WithHint("it supports: %s", strings.Join(server.AuthMethods, ", "))
	}
	if server.Auth != cli.AuthTrusted {
		if err := d.authenticate(ctx); err != nil {
			return err
		}
	}
	return d.finish(ctx)
}

// loadClientCert loads the client certificate for this remote, creating one if necessary.
func (d *adder) loadClientCert(needed bool) (err error) {
	if !needed {
		return nil
	}
	if d.flags.tlsCert != "" {
		certificate, key, err := d.app.ReadKeyPair(d.flags.tlsCert, d.flags.tlsKey)
		if err != nil {
			return err
		}
		d.clientKey = []byte(key)
		d.clientCert, err = conf.ParseClientCert([]byte(certificate), d.clientKey, d.flags.tlsCert, d.flags.tlsKey)
		return err
	}
	if err := ensureClientCert(d.app); err != nil {
		return err
	}
	d.clientCert, err = d.app.ClientCert(d.name)
	return err
}

// connect creates a client from the settings gathered so far.
func (d *adder) connect() (err error) {
	d.app.Conn = &cli.Connection{Name: d.name, Remote: d.remote}
	remote, err := d.app.TLSRemote(d.app.Conn, d.pinned, d.clientCert)
	if err != nil {
		return err
	}
	remote.Fingerprint = d.fingerprint
	d.client = remote.Client(d.app.ClientOptions())
	return nil
}

// verifyServer connects to the server. The user must confirm a certificate that is not signed by a CA.
func (d *adder) verifyServer(ctx context.Context) (*api.Server, error) {
	if err := d.connect(); err != nil {
		return nil, err
	}
	server, _, err := d.client.Server(ctx)
	untrusted := client.Untrusted(err)
	if len(untrusted) == 0 {
		return server, withUnreachableHint(err)
	}
	if err := d.confirmCertificate(ctx, untrusted[0].Cert); err != nil {
		return nil, err
	}
	d.pinned = untrusted[0].Cert
	for _, other := range untrusted[1:] {
		if !other.Cert.Equal(d.pinned) {
			d.app.Warnf("%s presents a different certificate (%s) and will not be used", other.Address, client.Fingerprint(other.Cert))
		}
	}
	if err := d.connect(); err != nil {
		return nil, err
	}
	server, _, err = d.client.Server(ctx)
	return server, err
}

// withUnreachableHint adds a hint to err if no address of the new remote responds.
func withUnreachableHint(err error) error {
	var apiErr *api.Error
	if !errors.As(err, &apiErr) || apiErr.Reason != api.Unavailable {
		return err
	}
	return apiErr.WithHint("check the address, and that the server is running and reachable; nothing was added")
}

// confirmCertificate asks the user to confirm the server's fingerprint.
func (d *adder) confirmCertificate(ctx context.Context, cert *x509.Certificate) error {
	if d.flags.acceptCertificate {
		return nil
	}
	fingerprint := client.Fingerprint(cert)
	fmt.Fprintf(d.Out, "Certificate fingerprint: %s\n", fingerprint)
	for {
		text, err := d.Line(ctx, "ok (y/n/[fingerprint])? ")
		if err != nil {
			return err
		}
		switch yes, isAnswer := prompt.ParseYesNo(text, false); {
		case isAnswer && yes, strings.EqualFold(text, fingerprint):
			return nil
		case isAnswer:
			return api.Errorf(api.FingerprintMatch, "Server certificate NACKed by user").
				WithHint("\"incus info\" on the server shows its fingerprint; nothing was added")
		case len(text) == len(fingerprint):
			return api.Errorf(api.FingerprintMatch, "The server presents certificate %s, not %s", fingerprint, text).
				WithHint("this is a different server, or the connection is being intercepted; nothing was added")
		}
		fmt.Fprintln(d.ErrOut, "Please type 'y', 'n' or the fingerprint:")
	}
}

// authenticate redeems a trust token, prompting for it if necessary.
func (d *adder) authenticate(ctx context.Context) error {
	token := d.flags.token
	if token == "" {
		var err error
		if token, err = d.Token(ctx, fmt.Sprintf("Trust token for %s: ", d.name)); err != nil {
			return err
		}
		if token == "" {
			return api.Errorf(api.NotAuthorized, "The server does not trust this client, and no token was given").
				WithHint("ask an administrator of the server to issue one: incus config trust add NAME; nothing was added")
		}
	}
	parsed, err := parseAddToken(token)
	if err != nil {
		return err
	}
	if err := d.redeem(ctx, api.CertificatesPost{Type: api.CertificateClient, TrustToken: parsed.String()}); err != nil {
		return err
	}
	server, _, err := d.client.Server(ctx)
	if err != nil {
		return err
	}
	if server.Auth != cli.AuthTrusted {
		return api.Errorf(api.NotAuthorized, "Server doesn't trust us after authentication").
			WithHint("it may have removed the certificate at once; see incus config trust list there")
	}
	d.app.Infof("Client certificate now trusted by server: %s", d.name)
	return nil
}

// redeem adds the client certificate to the server's trust store. If that fails but the client is already trusted, an
// earlier attempt succeeded and its response was lost.
func (d *adder) redeem(ctx context.Context, post api.CertificatesPost) error {
	err := d.client.CreateCertificate(ctx, post)
	if err == nil || ctx.Err() != nil {
		return err
	}
	server, _, probeErr := d.client.Server(ctx)
	if probeErr != nil || server.Auth != cli.AuthTrusted {
		return err
	}
	d.app.Warnf("the server trusts this client already (%v)", err)
	return nil
}

// addByToken adds a remote from the addresses in a trust token, and redeems the token.
func (d *adder) addByToken(ctx context.Context, token *api.CertificateAddToken) error {
	if err := d.loadClientCert(true); err != nil {
		return err
	}
	addrs, err := normalizeAddresses(token.Addresses)
	if err != nil {
		return err
	}
	for {
		d.remote.Addrs = addrs
		err := d.connectByFingerprint(ctx, token)
		if err == nil {
			break
		}
		if !errors.Is(err, api.Unavailable) {
			return err
		}
		fmt.Fprintf(d.ErrOut, "%v\n", err)
		fmt.Fprintln(d.Out, "All server addresses are unavailable")
		line, lineErr := d.Line(ctx, "Please provide alternate server addresses separated with commas (empty to abort): ")
		switch {
		case lineErr != nil && ctx.Err() == nil, line == "":
			return api.Errorf(api.Unavailable, "Failed to add remote: %v", err).
				WithHint("the token was not used: retry from a host that can reach the server, or enter its address at the prompt")
		case lineErr != nil:
			return lineErr
		}
		if addrs, err = normalizeAddresses([]string{line}); err != nil {
			return err
		}
	}
	if err := d.redeem(ctx, api.CertificatesPost{TrustToken: token.String()}); err != nil {
		return fmt.Errorf("Failed to create certificate: %w", err)
	}
	d.remote.AuthType = cli.AuthTLS
	return d.finish(ctx)
}

// connectByFingerprint connects to the first address whose certificate matches the token. Other certificates are
// rejected even if signed by a CA. A matching certificate is pinned unless it is signed by a CA.
func (d *adder) connectByFingerprint(ctx context.Context, token *api.CertificateAddToken) error {
	d.pinned, d.fingerprint = nil, ""
	if err := d.connect(); err != nil {
		return err
	}
	_, _, err := d.client.Server(ctx)
	if err == nil {
		if _, cert := d.app.Conn.Peer(); strings.EqualFold(client.Fingerprint(cert), token.Fingerprint) {
			return nil
		}
	} else if len(client.Untrusted(err)) == 0 {
		return err
	}
	d.fingerprint = token.Fingerprint
	if err := d.connect(); err != nil {
		return err
	}
	_, _, err = d.client.Server(ctx)
	if others := client.Untrusted(err); len(others) > 0 {
		return api.Errorf(api.FingerprintMatch, "Certificate fingerprint mismatch between certificate token and server %q: it shows %s, and the token names %s",
			"https://"+others[0].Address, client.Fingerprint(others[0].Cert), token.Fingerprint).
			WithHint("this is a different server, its certificate has changed (issue a new token: incus config trust add NAME), or the connection is being intercepted; the token was not sent")
	}
	_, d.pinned = d.app.Conn.Peer()
	return err
}

// finish chooses a project and saves the remote.
func (d *adder) finish(ctx context.Context) error {
	project, err := d.chooseProject(ctx)
	if err != nil {
		return fmt.Errorf("Failed to find project: %w", err)
	}
	d.remote.Project = project
	return d.save()
}

// chooseProject returns the remote's project: --project, else the only accessible one, else the default project. If the
// default project is not accessible, it prompts.
func (d *adder) chooseProject(ctx context.Context) (string, error) {
	if d.flags.project != "" {
		_, _, err := d.client.Project(ctx, d.flags.project)
		return d.flags.project, err
	}
	projects, err := d.client.Projects(ctx)
	if err != nil {
		return "", err
	}
	names := cli.NamesOf(projects, func(p api.Project) string { return p.Name })
	switch {
	case len(names) == 0, len(names) > 1 && slices.Contains(names, api.DefaultProject):
		return "", nil
	case len(names) == 1:
		return names[0], nil
	}
	fmt.Fprintln(d.Out, "Available projects:")
	for _, name := range names {
		fmt.Fprintf(d.Out, " - %s\n", name)
	}
	return d.Text(ctx, "Name of the project to use for this remote: ", "", func(name string) error {
		if !slices.Contains(names, name) {
			return fmt.Errorf("There is no project %q among them", name)
		}
		return nil
	})
}

// save writes the remote and its certificates. Certificates come first, because they have no effect without the remote.
func (d *adder) save() error {
	return d.app.UpdateConfig(func(c *conf.Config) error {
		if err := requireUnusedName(c, d.name); err != nil {
			return err
		}
		if d.provided == nil || d.pinned != d.provided {
			if err := c.SaveServerCert(d.name, d.pinned); err != nil {
				return err
			}
		}
		if d.clientKey != nil {
			if err := c.SaveClientCert(d.name, d.clientCert.PEM, d.clientKey); err != nil {
				return err
			}
		}
		c.Put(d.name, d.remote)
		return c.ForgetLearned(d.name) // Incus leaves the file when it removes a remote
	})
}
