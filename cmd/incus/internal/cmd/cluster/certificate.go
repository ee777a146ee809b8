package cluster

import (
	"context"
	"strings"

	"github.com/spf13/cobra"

	"incusd/api"
	"incusd/client"
	"incusd/cmd/incus/internal/cli"
	"incusd/cmd/incus/internal/clusterops"
)

func updateCertificateCommand(a *cli.App) *cobra.Command {
	return &cobra.Command{
		Use:     "update-certificate [<remote>:] <certificate> <key>",
		Aliases: []string{"update-cert"},
		Short:   "Replace the certificate that the cluster shows",
		Long: "Replace the certificate that the cluster shows, on all members at once.\n\nBoth files are PEM; - is stdin, for one of them. Members that are away show it when they are back. Remotes and join\n" +
			"tokens that know the present certificate stay good with this command line: the present\n" +
			"key endorses the new certificate. Other clients have to accept the new fingerprint.",
		Example: "  incus cluster update-certificate cluster.crt cluster.key",
		Args:    cli.ArgsRange(2, 3),
		RunE: func(cmd *cobra.Command, args []string) error {
			remote := ""
			if len(args) == 3 {
				remote, args = args[0], args[1:]
			}
			certificate, key, err := a.ReadKeyPair(args[0], args[1])
			if err != nil {
				return err
			}
			c, err := connectRemoteArg(a, remote)
			if err != nil {
				return err
			}
			if err := clusterops.RequireClustered(cmd.Context(), c); err != nil {
				return err
			}
			if err := c.UpdateClusterCertificate(cmd.Context(), certificate, key); err != nil {
				return err
			}
			a.UpdatePinnedCertificate(certificate)
			a.Infof("Successfully updated cluster certificates")
			return nil
		},
	}
}

// connectRemoteArg connects to the remote in an argument of the form "remote:"; "" selects the default remote.
func connectRemoteArg(a *cli.App, arg string) (*client.Client, error) {
	if arg != "" && !strings.HasSuffix(arg, ":") {
		return nil, api.Errorf(api.BadRequest, "%q is not a remote: its name ends with a colon", arg)
	}
	c, _, err := a.Connect(arg)
	return c, err
}

func rotateKeyCommand(a *cli.App) *cobra.Command {
	var yes bool
	cmd := &cobra.Command{
		Use:   "rotate-key [<remote>:]",
		Short: "Give the cluster a key that nobody has who had the present one",
		Long: "Give the cluster a key that nobody has who had the present one.\n\nEvery member has the cluster's key, so a server that was removed, or stolen, could still\n" +
			"pass for the cluster. After this it cannot. Nobody is led to the new certificate: remotes\n" +
			"ask for the new fingerprint, and join tokens that were handed out before are no good; the\nnew ones are shown by \"incus cluster list-tokens\".",
		Example: "  incus cluster rotate-key\n  incus cluster remove node3 --rotate-key",
		Args:    cli.ArgsRange(0, 1),
		RunE: func(cmd *cobra.Command, args []string) error {
			remote := ""
			if len(args) > 0 {
				remote = args[0]
			}
			c, err := connectRemoteArg(a, remote)
			if err != nil {
				return err
			}
			ctx := cmd.Context()
			if err := clusterops.RequireClustered(ctx, c); err != nil {
				return err
			}
			const question = "Remotes will have to confirm the new fingerprint, and join tokens that were handed out are no good any more.\nAre you sure? (yes/no): "
			if err := a.ConfirmUnless(ctx, yes, question); err != nil {
				return err
			}
			if err := c.RotateKey(ctx); err != nil {
				return err
			}
			reportRotatedKey(ctx, a, c)
			return nil
		},
	}
	cmd.Flags().BoolVar(&yes, "yes", false, "Do not ask")
	return cmd
}

// reportRotatedKey pins the new certificate and prints its fingerprint, which other users must confirm.
func reportRotatedKey(ctx context.Context, a *cli.App, c *client.Client) {
	server, _, err := c.Server(ctx)
	if err != nil {
		a.Infof("The cluster has a new key; incus info shows its fingerprint")
		return
	}
	a.UpdatePinnedCertificate(server.Environment.Certificate)
	a.Infof("The cluster has a new key; its certificate fingerprint is %s", server.Environment.CertificateFingerprint)
}
