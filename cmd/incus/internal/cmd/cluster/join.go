package cluster

import (
	"context"

	"github.com/spf13/cobra"

	"incusd/api"
	"incusd/client"
	"incusd/cmd/incus/internal/cli"
	"incusd/cmd/incus/internal/clusterops"
	"incusd/cmd/incus/internal/dialogue"
	"incusd/cmd/incus/internal/preseed"
)

func joinCommand(a *cli.App) *cobra.Command {
	return &cobra.Command{
		Use:   "join <cluster>: [<server>:]",
		Short: "Join a server to a cluster",
		Long: "Join a server to a cluster from a client that can administer both.\n\n" +
			"<cluster> is an HTTPS remote. <server> is another remote, or the local server. The command prompts\n" +
			"for the address and name of the new member, then issues and redeems a join token.",
		Example:           "  incus cluster join prod: newserver:\n  incus cluster join prod: local:",
		Args:              cli.ArgsRange(1, 2),
		ValidArgsFunction: a.CompleteArgs(),
		RunE: func(cmd *cobra.Command, args []string) error {
			return runJoin(cmd.Context(), a, args[0], cli.Arg(args, 1))
		},
	}
}

// connectBareRemote returns a client and the connection record for arg, which must have the form "remote:".
func connectBareRemote(a *cli.App, arg string) (*client.Client, *cli.Connection, error) {
	c, name, err := a.Connect(arg)
	if err == nil && name != "" {
		err = api.Errorf(api.BadRequest, "%q is not a remote", arg).WithHint("a remote ends with a colon: %s:", cli.LocalRemote)
	}
	return c, a.Conn, err
}

// runJoin prompts for the join settings and joins the server to the cluster. Until the last answer the only change is a
// new join token, which is revoked if the join is aborted.
func runJoin(ctx context.Context, a *cli.App, clusterArg, serverArg string) error {
	cluster, clusterConn, err := connectBareRemote(a, clusterArg)
	if err != nil {
		return err
	}
	server, serverConn, err := connectBareRemote(a, serverArg)
	if err != nil {
		return err
	}
	c, _, err := cluster.Cluster(ctx)
	switch {
	case err != nil:
		return err
	case !c.Enabled:
		return cli.Errorf(api.NotClustered, "Target isn't a cluster")
	}
	joining, _, err := server.Server(ctx)
	if err != nil {
		return err
	}
	d := dialogue.New(a, a.Prompter(), server, joining)
	address, certificate := clusterConn.Peer()
	isOther := address != "" && client.Fingerprint(certificate) != joining.Environment.CertificateFingerprint
	if joining.Environment.ServerClustered && !(isOther && d.MayMerge(ctx)) {
		return api.Errorf(api.AlreadyClustered, "Target server is already clustered").
			WithHint(`if it has lost its membership, run "incus cluster replace %s" on a member, then "incus admin init" with that token on the server; %s`,
				joining.Environment.ServerName, clusterops.LeaveHint)
	}
	if address == "" {
		return api.Errorf(api.BadRequest, "The cluster remote is a unix socket, which other servers cannot reach").
			WithHint("add it as a remote by its address: incus remote add NAME ADDRESS; or issue a token there: incus cluster add NAME")
	}
	p := &preseed.Preseed{Cluster: &preseed.Cluster{}}
	p.Cluster.Enabled = true
	if p.Cluster.ServerAddress, err = d.AskAddress(ctx, p); err != nil {
		return err
	}
	if p.Cluster.ServerName, err = d.AskMemberName(ctx); err != nil {
		return err
	}
	token, err := cluster.CreateJoinToken(ctx, p.Cluster.ServerName)
	if err != nil {
		return err
	}
	p.Token, p.Cluster.ClusterToken = &token.ClusterMemberJoinToken, token.String()
	confirm := func() error {
		report, err := d.Preflight(ctx, p, address, certificate)
		if err != nil {
			return err
		}
		return d.ConfirmJoin(ctx, p, report)
	}
	if err := confirm(); err != nil {
		// Only the first error matters. If the token cannot be revoked, it expires.
		_ = cluster.CancelOperation(context.WithoutCancel(ctx), token.Operation)
		return err
	}
	if tlsRemote := serverConn.TLS; tlsRemote.Name != "" {
		// Once joined, the server presents the cluster certificate. Accept it in case the client has to reconnect.
		tlsRemote.Successor = certificate
		server = tlsRemote.Client(a.ClientOptions())
	}
	if err := preseed.Join(ctx, a, server, p); err != nil || !p.Cluster.KeepData {
		return err
	}
	a.Infof("%s has joined the cluster with its data.", p.Cluster.ServerName)
	return nil
}
