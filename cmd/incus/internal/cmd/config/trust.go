package config

import (
	"cmp"
	"context"
	"crypto/x509"
	"encoding/base64"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"incusd/api"
	"incusd/client"
	"incusd/cmd/incus/internal/cli"
	"incusd/cmd/incus/internal/document"
	"incusd/cmd/incus/internal/listing"
)

func trustCommand(a *cli.App) *cobra.Command {
	return cli.NewGroup("trust", "Manage trusted clients",
		trustAddCommand(a), trustAddCertificateCommand(a), trustListCommand(a), trustListTokensCommand(a),
		trustRemoveCommand(a), trustRevokeTokenCommand(a), trustEditCommand(a), trustShowCommand(a))
}

// restrictionFlags set the permissions of a new client.
type restrictionFlags struct {
	restricted bool
	projects   string
}

func (r *restrictionFlags) register(cmd *cobra.Command) {
	cmd.Flags().BoolVar(&r.restricted, "restricted", false, "Restrict the client to specific projects")
	cmd.Flags().StringVar(&r.projects, "projects", "", "Comma-separated `PROJECTS` that a restricted client may access")
	cli.MustCompleteFlag(cmd, "projects", cobra.NoFileCompletions)
}

// projectList splits --projects.
func (r *restrictionFlags) projectList() []string {
	return strings.FieldsFunc(r.projects, func(c rune) bool { return c == ',' || c == ' ' })
}

// validate rejects flags that would grant more permissions than intended.
func (r *restrictionFlags) validate() error {
	if r.projects != "" && !r.restricted {
		return api.Errorf(api.BadRequest, "--projects has no effect without --restricted: the client would have full access").
			WithHint("add --restricted, or omit --projects")
	}
	return nil
}

// A trustEntry is the editable form of a trust store entry.
type trustEntry struct {
	Name string `yaml:"name"`
	Type string `yaml:"type"`
	// Restricted is nil if the key is missing.
	Restricted  *bool    `yaml:"restricted"`
	Projects    []string `yaml:"projects"`
	Certificate string   `yaml:"certificate"`
	Description string   `yaml:"description"`
	// Fingerprint is read-only and ignored. It lets the output of "show" be used as input.
	Fingerprint string `yaml:"fingerprint,omitempty"`
}

func newTrustEntry(c api.CertificatePut) trustEntry {
	return trustEntry{Name: c.Name, Type: c.Type, Restricted: &c.Restricted, Projects: c.Projects, Certificate: c.Certificate, Description: c.Description}
}

// put converts the entry to a request. It fails if "restricted" is missing for a client that has projects or was
// restricted, because the client would become an administrator.
func (e trustEntry) put(wasRestricted bool) (api.CertificatePut, error) {
	if e.Restricted == nil && (len(e.Projects) > 0 || wasRestricted) {
		reason := "there are projects"
		if len(e.Projects) == 0 {
			reason = "the client is restricted"
		}
		return api.CertificatePut{}, api.Errorf(api.BadRequest, `The line "restricted:" is missing, and %s: without it the client would have full access`, reason).
			WithHint(`add "restricted: true", or "restricted: false" to grant full access`)
	}
	restricted := e.Restricted != nil && *e.Restricted
	return api.CertificatePut{
		Name: e.Name, Type: e.Type, Restricted: restricted, Projects: e.Projects, Certificate: e.Certificate, Description: e.Description,
	}, nil
}

func trustAddCommand(a *cli.App) *cobra.Command {
	var restrictions restrictionFlags
	cmd := &cobra.Command{
		Use:   "add [<remote>:]<name>",
		Short: "Issue a trust token for a new client",
		Long: "Issue a trust token for a new client.\n\n" +
			"Pass the token to \"incus remote add\" on the client, or paste it into the web interface at\n" +
			"https://SERVER:8443/. It can be used once, and expires after a day, or core.remote_token_expiry.",
		Example: "  incus config trust add laptop\n  incus config trust add build --restricted --projects shop,web",
		Args:    cli.ArgsRange(1, 1),
		RunE: func(cmd *cobra.Command, args []string) error {
			c, name, err := a.Connect(args[0])
			if err != nil {
				return err
			}
			if name == "" {
				return api.Errorf(api.NameInvalid, "Missing client name").WithHint("usage: %s", cmd.UseLine())
			}
			if err := restrictions.validate(); err != nil {
				return err
			}
			token, err := c.CreateAddToken(cmd.Context(), api.CertificatesPost{
				Name: name, Type: api.CertificateClient, Restricted: restrictions.restricted, Projects: restrictions.projectList(),
			})
			if err != nil {
				return err
			}
			a.Infof("Client %s certificate add token:", name)
			_, err = fmt.Fprintln(a.Stdout, token.String())
			return err
		},
	}
	restrictions.register(cmd)
	return cmd
}

func trustAddCertificateCommand(a *cli.App) *cobra.Command {
	var restrictions restrictionFlags
	var name, kind, description string
	cmd := &cobra.Command{
		Use:   "add-certificate [<remote>:] <file>",
		Short: "Add a client certificate to the trust store",
		Long: "Add a client certificate to the trust store.\n\n" +
			"\"incus remote get-client-certificate\" prints the certificate on the client. Use - to read it from\n" +
			"stdin.",
		Example: "  incus config trust add-certificate laptop.crt --name laptop",
		Args:    cli.ArgsRange(1, 2),
		RunE: func(cmd *cobra.Command, args []string) error {
			c, rest, err := a.ConnectLeading(args)
			if err != nil {
				return err
			}
			if err := cli.ArgsRange(1, 1)(cmd, rest); err != nil {
				return err
			}
			if kind != api.CertificateClient && kind != api.CertificateMetrics {
				return api.Errorf(api.BadRequest, "Unknown certificate type %q", kind).WithHint("use client or metrics")
			}
			if err := restrictions.validate(); err != nil {
				return err
			}
			cert, err := readCertificate(a, rest[0])
			if err != nil {
				return err
			}
			return c.CreateCertificate(cmd.Context(), api.CertificatesPost{
				Name: cmp.Or(name, certificateName(a, rest[0], cert)), Type: kind, Restricted: restrictions.restricted, Projects: restrictions.projectList(),
				Description: description, Certificate: base64.StdEncoding.EncodeToString(cert.Raw),
			})
		},
	}
	restrictions.register(cmd)
	cmd.Flags().StringVar(&name, "name", "", "`NAME` of the entry (default: the file name)")
	cmd.Flags().StringVarP(&kind, "type", "t", api.CertificateClient, "Certificate `TYPE`: client or metrics")
	cmd.Flags().StringVar(&description, "description", "", "Set the description to `TEXT`")
	cli.MustCompleteFlag(cmd, "type", cobra.FixedCompletions([]string{api.CertificateClient, api.CertificateMetrics}, cli.NoFiles))
	return cmd
}

// certificateName returns the default name of a certificate: its file name, or its common name if read from stdin.
func certificateName(a *cli.App, path string, cert *x509.Certificate) string {
	if cli.IsStream(path, a.Stdin) && cert.Subject.CommonName != "" {
		return cert.Subject.CommonName
	}
	return filepath.Base(path)
}

// readCertificate reads a PEM file; "-" is stdin.
func readCertificate(a *cli.App, path string) (*x509.Certificate, error) {
	data, err := a.ReadFile(path)
	switch {
	case os.IsNotExist(err):
		return nil, api.Errorf(api.NotFound, "Provided certificate path doesn't exist: %s", path).
			WithHint("on the client: incus remote get-client-certificate > %s", path)
	case err != nil:
		return nil, err
	}
	cert, err := document.Certificate(data)
	if err != nil {
		return nil, api.Errorf(api.CertInvalid, "%s: %v", path, err).WithHint("specify a PEM certificate, as printed by incus remote get-client-certificate")
	}
	return cert, nil
}

// A trustedCertificate is a row of "incus config trust list".
type trustedCertificate struct {
	api.Certificate
	x509 *x509.Certificate
}

func certificateColumns(a *cli.App) []listing.Column[trustedCertificate] {
	return []listing.Column[trustedCertificate]{
		{Key: 'n', Title: "NAME", Cell: func(c trustedCertificate) string { return c.Name }},
		{Key: 't', Title: "TYPE", Cell: func(c trustedCertificate) string { return c.Type }},
		{Key: 'c', Title: "COMMON NAME", Cell: func(c trustedCertificate) string { return c.x509.Subject.CommonName }},
		{Key: 'f', Title: "FINGERPRINT", Cell: func(c trustedCertificate) string { return c.Fingerprint[:min(12, len(c.Fingerprint))] }},
		{Key: 'F', Title: "FULL FINGERPRINT", Cell: func(c trustedCertificate) string { return c.Fingerprint }},
		{Key: 'd', Title: "DESCRIPTION", Cell: func(c trustedCertificate) string { return c.Description }},
		{Key: 'i', Title: "ISSUE DATE", Cell: func(c trustedCertificate) string { return a.FormatTime(c.x509.NotBefore) }},
		{Key: 'e', Title: "EXPIRY DATE", Cell: func(c trustedCertificate) string { return a.FormatTime(c.x509.NotAfter) }},
		{Key: 'r', Title: "RESTRICTED", Cell: func(c trustedCertificate) string {
			if c.Restricted {
				return "yes"
			}
			return "no"
		}},
		{Key: 'p', Title: "PROJECTS", Cell: func(c trustedCertificate) string { return strings.Join(slices.Sorted(slices.Values(c.Projects)), "\n") }},
	}
}

func trustListCommand(a *cli.App) *cobra.Command {
	var flags listing.Flags
	cmd := &cobra.Command{
		Use:     "list [<remote>:] [<filter>...]",
		Aliases: []string{"ls"},
		Short:   "List trusted certificates",
		Long:    "List the trusted certificates of clients and cluster members.\n\nA filter is a name prefix or key=value.\n\n" + listing.ColumnHelp(certificateColumns(a)),
		Example: "  incus config trust list\n  incus config trust list type=client -c nFr",
		RunE: func(cmd *cobra.Command, args []string) error {
			list, err := listing.New(flags, certificateColumns(a))
			if err != nil {
				return err
			}
			c, filters, err := a.ConnectFiltered(args)
			if err != nil {
				return err
			}
			found, err := c.Certificates(cmd.Context(), certificateFilter(filters))
			if err != nil {
				return err
			}
			var rows []trustedCertificate
			for _, certificate := range found {
				cert, err := cli.ParseCertificate(certificate.Certificate)
				if err != nil {
					return fmt.Errorf("certificate %s: %w", certificate.Fingerprint, err)
				}
				rows = append(rows, trustedCertificate{certificate, cert})
			}
			return list.PrintAs(a, rows, found)
		},
	}
	flags.Register(cmd, "ntdferp")
	flags.Optional = "det"
	return cmd
}

// certificateFilter converts command-line filters to an API filter expression.
func certificateFilter(args []string) string {
	var clauses []string
	for _, arg := range args {
		key, value, isPair := strings.Cut(arg, "=")
		if !isPair {
			key, value = "name", fmt.Sprintf("(^%s$|^%s.*)", arg, arg)
		}
		clauses = append(clauses, key+" eq "+listing.QuoteValue(value))
	}
	return strings.Join(clauses, " and ")
}

func addTokenColumns(a *cli.App) []listing.Column[client.AddToken] {
	return []listing.Column[client.AddToken]{
		{Key: 'n', Title: "NAME", Cell: func(t client.AddToken) string { return t.ClientName }},
		{Key: 't', Title: "TOKEN", Cell: func(t client.AddToken) string { return t.String() }},
		{Key: 'E', Title: "EXPIRES AT", Cell: func(t client.AddToken) string { return cmp.Or(a.FormatTime(t.ExpiresAt), " ") }},
	}
}

func trustListTokensCommand(a *cli.App) *cobra.Command {
	var flags listing.Flags
	cmd := &cobra.Command{
		Use:     "list-tokens [<remote>:]",
		Short:   "List valid trust tokens",
		Long:    "List valid trust tokens.\n\n" + listing.ColumnHelp(addTokenColumns(a)),
		Example: "  incus config trust list-tokens",
		Args:    cli.ArgsRange(0, 1),
		RunE: listing.RunAll(a, &flags, addTokenColumns(a), func(ctx context.Context, c *client.Client) ([]client.AddToken, error) {
			return c.AddTokens(ctx)
		}),
	}
	flags.Register(cmd, "ntE")
	return cmd
}

func trustRevokeTokenCommand(a *cli.App) *cobra.Command {
	return &cobra.Command{
		Use:     "revoke-token [<remote>:]<name>",
		Short:   "Revoke the trust tokens of a client",
		Example: "  incus config trust revoke-token laptop",
		Args:    oneArgWithRemote,
		ValidArgsFunction: a.Complete(0, func(ctx context.Context, c *client.Client) ([]string, error) {
			tokens, err := c.AddTokens(ctx)
			return cli.NamesOf(tokens, func(t client.AddToken) string { return t.ClientName }), err
		}),
		RunE: func(cmd *cobra.Command, args []string) error {
			c, name, err := a.Connect(joinRemoteArg(args))
			if err != nil {
				return err
			}
			tokens, err := c.AddTokens(cmd.Context())
			if err != nil {
				return err
			}
			// One name may have several tokens. Revoke all of them, so that no client can be added under that name.
			revoked := 0
			for _, token := range tokens {
				if token.ClientName != name {
					continue
				}
				if err := c.CancelOperation(cmd.Context(), token.Operation); err != nil && !errors.Is(err, api.NotFound) {
					return err
				}
				revoked++
			}
			switch revoked {
			case 0:
			case 1:
				a.Infof("Certificate add token for %s deleted", name)
				return nil
			default:
				a.Infof("%d certificate add tokens for %s deleted", revoked, name)
				return nil
			}
			return a.NotFoundf("No certificate add token for member %s on remote: %s", name, a.Conn.Name)
		},
	}
}

// completeFingerprints completes the fingerprints of trusted certificates.
func completeFingerprints(a *cli.App) cobra.CompletionFunc {
	return a.Complete(0, func(ctx context.Context, c *client.Client) ([]string, error) {
		found, err := c.Certificates(ctx, "")
		return cli.NamesOf(found, func(c api.Certificate) string { return c.Fingerprint }), err
	})
}

// joinRemoteArg joins "remote:" and "name" into "remote:name". Some versions of Incus take them as two arguments.
func joinRemoteArg(args []string) string {
	if len(args) == 2 && strings.HasSuffix(args[0], ":") {
		return args[0] + args[1]
	}
	return args[0]
}

// oneArgWithRemote accepts one argument, optionally preceded by "remote:".
func oneArgWithRemote(cmd *cobra.Command, args []string) error {
	if len(args) == 2 && strings.HasSuffix(args[0], ":") {
		return nil
	}
	return cli.ArgsRange(1, 1)(cmd, args)
}

// connectCertificate parses "[remote:]certificate", and returns a client and the name or fingerprint.
func connectCertificate(a *cli.App) cli.Connector {
	return func(cmd *cobra.Command, arg string) (*client.Client, string, error) {
		c, fingerprint, err := a.Connect(arg)
		if err == nil && fingerprint == "" {
			err = api.Errorf(api.BadRequest, "Missing name or fingerprint").WithHint("usage: %s; see incus config trust list", cmd.UseLine())
		}
		return c, fingerprint, err
	}
}

func trustRemoveCommand(a *cli.App) *cobra.Command {
	return &cobra.Command{
		Use:     "remove [<remote>:]<name|fingerprint>",
		Aliases: []string{"delete", "rm"},
		Short:   "Remove a certificate from the trust store",
		Long: "Remove a certificate from the trust store.\n\n" +
			"Each member rejects the client as soon as it applies the change, including on open connections. The\n" +
			"name or the first six digits of the fingerprint are sufficient if they match only one certificate.",
		Example:           "  incus config trust remove laptop\n  incus config trust remove 3fe578c8392c",
		Args:              oneArgWithRemote,
		ValidArgsFunction: completeFingerprints(a),
		RunE: func(cmd *cobra.Command, args []string) error {
			c, fingerprint, err := connectCertificate(a)(cmd, joinRemoteArg(args))
			if err != nil {
				return err
			}
			return c.DeleteCertificate(cmd.Context(), fingerprint)
		},
	}
}

func trustShowCommand(a *cli.App) *cobra.Command {
	return &cobra.Command{
		Use:               "show [<remote>:]<name|fingerprint>",
		Short:             "Show a trusted certificate as YAML",
		Example:           "  incus config trust show 3fe578c8392c",
		Args:              cli.ArgsRange(1, 1),
		ValidArgsFunction: completeFingerprints(a),
		RunE: connectCertificate(a).Run(func(ctx context.Context, c *client.Client, fingerprint string, _ []string) error {
			certificate, _, err := c.Certificate(ctx, fingerprint)
			return a.PrintYAML(certificate, err)
		}),
	}
}

const trustHelp = `### Trust store entry in YAML.
### Lines that begin with # are ignored.
###
### The type cannot be changed. Example:
###   name: laptop
###   type: client
###   restricted: true
###   projects: [shop]
###   description: Jane's
`

func trustEditCommand(a *cli.App) *cobra.Command {
	return &cobra.Command{
		Use:               "edit [<remote>:]<name|fingerprint>",
		Short:             "Edit a trusted certificate as YAML",
		Long:              "Edit a trusted certificate as YAML.\n\nIf stdin is not a terminal, the YAML is read from it.",
		Example:           "  incus config trust edit 3fe578c8392c < laptop.yaml",
		Args:              cli.ArgsRange(1, 1),
		ValidArgsFunction: completeFingerprints(a),
		RunE: connectCertificate(a).Run(func(ctx context.Context, c *client.Client, fingerprint string, _ []string) error {
			certificate, etag, err := c.Certificate(ctx, fingerprint)
			if err != nil {
				return err
			}
			if !a.StdinIsTerminal {
				etag = "" // piped input is not based on the version just read
			}
			return cli.EditObject(ctx, a, newTrustEntry(certificate.Put()), trustHelp, func(changed trustEntry) error {
				put, err := changed.put(certificate.Restricted)
				if err != nil {
					return err
				}
				return c.UpdateCertificate(ctx, certificate.Fingerprint, put, etag)
			})
		}),
	}
}
