package cluster

import (
	"context"
	"fmt"

	"github.com/spf13/cobra"

	"incusd/api"
	"incusd/client"
	"incusd/cmd/incus/internal/cli"
	"incusd/cmd/incus/internal/clusterops"
	"incusd/cmd/incus/internal/listing"
)

// maxDiagnosedAddresses is the largest number of addresses in a token for which "cluster add" checks the members' addresses. That
// makes every member probe the others and its host. With more, one wrong address cannot keep a server from joining.
const maxDiagnosedAddresses = 5

func addCommand(a *cli.App) *cobra.Command {
	var name string
	var mesh meshFlags
	var witness bool
	cmd := &cobra.Command{
		Use:   "add [<remote>:]<name>",
		Short: "Issue a join token for a new member",
		Long: "Issue a join token for a new member.\n\n" +
			"A token admits one server, once, before it expires. Issuing another token for the same name revokes\n" +
			"the previous one.\n\n" +
			"A witness votes, but has no instances, storage pools, networks or images, and needs no LXC. With one, a\n" +
			"cluster of two servers survives the loss of either. It stores the whole cluster state and the cluster's key.\n\n" +
			addressHelp,
		Example: "  incus cluster add node2\n  incus cluster add tiebreaker --witness\n  incus cluster add tiebreaker --witness --address 203.0.113.7\n" +
			"  incus cluster add tiebreaker --witness --address 203.0.113.7 --mesh-port 51820",
		Args: cli.ArgsRange(0, 1),
		RunE: func(cmd *cobra.Command, args []string) error {
			arg := name
			if len(args) > 0 {
				arg = args[0]
			}
			c, member, err := a.Connect(arg)
			if err != nil {
				return err
			}
			switch {
			case member == "" && name != "":
				member = name
			case name != "" && len(args) > 0 && member != name:
				return fmt.Errorf("Cannot use both an argument and --name")
			case member == "":
				return api.Errorf(api.NameInvalid, "No name for the new member").WithHint("usage: %s", cmd.UseLine())
			}
			token, err := c.CreateMemberToken(cmd.Context(), mesh.addTo(api.ClusterMembersPost{ServerName: member, Witness: witness}))
			if err != nil {
				return err
			}
			a.Infof("Member %s join token:", member)
			fmt.Fprintln(a.Stdout, token.String())
			if len(token.Addresses) <= maxDiagnosedAddresses {
				clusterops.WarnTokenAddresses(cmd.Context(), a, c)
			}
			return nil
		},
	}
	cmd.Flags().StringVar(&name, "name", "", "`NAME` of the new member, as an alternative to the argument")
	cmd.Flags().BoolVar(&witness, "witness", false, "Admit a witness, which only votes")
	mesh.register(cmd)
	return cmd
}

const addressHelp = "In a cluster with a mesh, the joining server connects to the members' UDP ports. If it cannot reach\n" +
	"them, as behind NAT, give --address: the members then connect to the server. The address becomes its\n" +
	"cluster.mesh_endpoint. A port in it is one that a router forwards. The server itself listens on the UDP\n" +
	"port with the number of its cluster port, or on --mesh-port, which becomes its cluster.mesh_port."

// meshFlags are the flags of a command that issues a join token, for the server's place in a mesh.
type meshFlags struct {
	address string
	port    uint16
}

func (f *meshFlags) register(cmd *cobra.Command) {
	cmd.Flags().StringVar(&f.address, "address", "", "`HOST[:PORT]` at which the members of a mesh reach the joining server by UDP")
	cmd.Flags().Uint16Var(&f.port, "mesh-port", 0, "UDP `PORT` on which the joining server listens in a mesh")
	cli.MustCompleteFlag(cmd, "address", cobra.NoFileCompletions)
	cli.MustCompleteFlag(cmd, "mesh-port", cobra.NoFileCompletions)
}

func (f *meshFlags) addTo(post api.ClusterMembersPost) api.ClusterMembersPost {
	post.MeshEndpoint, post.MeshPort = f.address, f.port
	return post
}

func tokenColumns(a *cli.App) []listing.Column[client.JoinToken] {
	return []listing.Column[client.JoinToken]{
		{Key: 'n', Title: "NAME", Cell: func(t client.JoinToken) string { return t.ServerName }},
		{Key: 't', Title: "TOKEN", Cell: func(t client.JoinToken) string { return t.String() }},
		{Key: 'E', Title: "EXPIRES AT", Cell: func(t client.JoinToken) string { return a.FormatTime(t.ExpiresAt) }},
	}
}

func listTokensCommand(a *cli.App) *cobra.Command {
	var flags listing.Flags
	cmd := &cobra.Command{
		Use:   "list-tokens [<remote>:]",
		Short: "List valid join tokens",
		Long:  "List valid join tokens.\n\n" + listing.ColumnHelp(tokenColumns(a)),
		Args:  cli.ArgsRange(0, 1),
		RunE: listing.RunAll(a, &flags, tokenColumns(a), func(ctx context.Context, c *client.Client) ([]client.JoinToken, error) {
			if err := clusterops.RequireClustered(ctx, c); err != nil {
				return nil, err
			}
			return c.JoinTokens(ctx)
		}),
	}
	flags.Register(cmd, "ntE")
	return cmd
}

func revokeTokenCommand(a *cli.App) *cobra.Command {
	return &cobra.Command{
		Use:               "revoke-token [<remote>:]<name>",
		Short:             "Revoke a join token",
		Example:           "  incus cluster revoke-token server2",
		Args:              cli.ArgsRange(1, 1),
		ValidArgsFunction: completeTokens(a),
		RunE: clusterops.OnMember(a, func(ctx context.Context, c *client.Client, name string, _ []string) error {
			tokens, err := c.JoinTokens(ctx)
			if err != nil {
				return err
			}
			for _, token := range tokens {
				if token.ServerName != name {
					continue
				}
				err := c.CancelOperation(ctx, token.Operation)
				return a.ReportSuccess(err, "Cluster join token for %s deleted", name)
			}
			return a.NotFoundf("No cluster join token for member %s on remote: %s", name, a.Conn.Name)
		}),
	}
}

func completeTokens(a *cli.App) cobra.CompletionFunc {
	return a.Complete(0, func(ctx context.Context, c *client.Client) ([]string, error) {
		tokens, err := c.JoinTokens(ctx)
		return cli.NamesOf(tokens, func(t client.JoinToken) string { return t.ServerName }), err
	})
}
