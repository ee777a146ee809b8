// Package cluster implements "incus cluster".
package cluster

import (
	"context"
	"errors"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"incusd/api"
	"incusd/client"
	"incusd/cmd/incus/internal/cli"
	"incusd/cmd/incus/internal/clusterops"
	"incusd/cmd/incus/internal/cmd/clusterform"
	"incusd/cmd/incus/internal/listing"
	"incusd/cmd/incus/internal/resource"
	"incusd/cmd/incus/internal/table"
)

func memberType(a *cli.App) *resource.Type[api.ClusterMember, api.ClusterMemberPut] {
	return &resource.Type[api.ClusterMember, api.ClusterMemberPut]{
		App: a, Path: "cluster", Noun: "cluster member", Argument: "<member>",
		ExampleName: "server1", ExamplePair: "user.owner=jane",
		ExampleYAML: "roles: [event-hub]\nfailure_domain: rack1\ndescription: Rack 1, slot 4\nconfig:\n  user.owner: jane\n" +
			"groups: [default]\n",
		RenamedFormat:    "Member %s renamed to %s",
		MissingKeyFormat: "The key %q does not exist on cluster member %q",
		Get:              (*client.Client).Member,
		Put:              (*client.Client).UpdateMember,
		Rename:           (*client.Client).RenameMember,
		Writable:         func(m *api.ClusterMember) *api.ClusterMemberPut { return &m.ClusterMemberPut },
		Config:           func(m *api.ClusterMemberPut) *api.ConfigMap { return &m.Config },
		Names:            cli.MemberNames,
	}
}

// NewCommand returns "incus cluster".
func NewCommand(a *cli.App) *cobra.Command {
	members := memberType(a)
	return cli.NewGroup("cluster", "Manage cluster members",
		listCommand(a), members.ShowCommand(), infoCommand(a), doctorCommand(a), meshCommand(a), logCommand(a),
		members.GetCommand(), members.SetCommand(), members.UnsetCommand(), members.EditCommand(),
		renameCommand(a), roleCommand(a), groupCommand(a),
		evacuateCommand(a), restoreCommand(a), rebootCommand(a), upgradeCommand(a), rolloutCommand(a),
		clusterform.NewCommand(a), enableCommand(a), joinCommand(a), addCommand(a), listTokensCommand(a), revokeTokenCommand(a),
		removeCommand(a), replaceCommand(a),
		updateCertificateCommand(a), rotateKeyCommand(a))
}

func listCommand(a *cli.App) *cobra.Command {
	var flags listing.Flags
	cmd := &cobra.Command{
		Use:     "list [<remote>:] [<filter>...]",
		Aliases: []string{"ls"},
		Short:   "List cluster members",
		Long: "List cluster members.\n\n" + listing.FilterHelp("roles=database-leader") +
			listing.ColumnHelp(slices.Concat(clusterops.MemberColumns(table.Format{}), memberHealth{}.columns(a.FormatTime), rebootColumns(nil))),
		Example: "  incus cluster list\n  incus cluster list -c nsv -f csv",
		RunE: func(cmd *cobra.Command, args []string) error {
			health := memberHealth{}
			extra := health.columns(a.FormatTime)
			var reboots map[string]string
			list, err := listing.NewFunc(flags, func(f table.Format) []listing.Column[api.ClusterMember] {
				return slices.Concat(clusterops.MemberColumns(f), extra, rebootColumns(&reboots))
			})
			if err != nil {
				return err
			}
			c, filters, err := a.ConnectFiltered(args)
			if err != nil {
				return err
			}
			if err := clusterops.RequireClustered(cmd.Context(), c); err != nil {
				return err
			}
			members, err := listing.FetchFiltered(cmd.Context(), a, c, filters, func(ctx context.Context, c *client.Client) ([]api.ClusterMember, error) {
				return c.Members(ctx, "")
			})
			if err != nil {
				return err
			}
			if list.Shows(extra) {
				if err := health.fetch(cmd.Context(), c); err != nil {
					return err
				}
			}
			if list.Shows(rebootColumns(nil)) {
				if reboots, err = c.PendingReboots(cmd.Context()); err != nil {
					return err
				}
			}
			return list.Print(a, members)
		},
	}
	flags.Register(cmd, "nurafdsm")
	flags.Optional = "afdu"
	cmd.Flags().Bool("all-projects", false, "Ignored: members do not belong to projects")
	return cmd
}

func infoCommand(a *cli.App) *cobra.Command {
	var withRaft bool
	cmd := &cobra.Command{
		Use:               "info [<remote>:]<member>",
		Short:             "Show system and storage information for a member",
		Example:           "  incus cluster info server1 --raft",
		Args:              cli.ArgsRange(1, 1),
		ValidArgsFunction: a.CompleteMembers(0),
		RunE: clusterops.OnMember(a, func(ctx context.Context, c *client.Client, name string, _ []string) error {
			if withRaft {
				return showRaft(ctx, a, c, name)
			}
			return a.PrintYAML(c.MemberState(ctx, name))
		}),
	}
	cmd.Flags().BoolVar(&withRaft, "raft", false, "Include the member's Raft state, even if it is offline")
	return cmd
}

func renameCommand(a *cli.App) *cobra.Command {
	cmd := memberType(a).RenameCommand()
	cmd.Long = cmd.Short + ".\n\nThe member may be offline: it learns its new name from the cluster."
	return cmd
}

func enableCommand(a *cli.App) *cobra.Command {
	return &cobra.Command{
		Use:     "enable [<remote>:]<name>",
		Short:   "Bootstrap a cluster with this server as the member <name>",
		Example: "  incus config set core.https_address=192.0.2.101:8443\n  incus cluster enable server1",
		Args:    cli.ArgsRange(1, 2),
		RunE: func(cmd *cobra.Command, args []string) error {
			if len(args) == 2 && !strings.HasSuffix(args[0], ":") {
				return cli.ArgsRange(1, 1)(cmd, args)
			}
			c, name, err := a.Connect(strings.Join(args, "")) // the remote may be a separate argument
			if err != nil {
				return err
			}
			ctx := cmd.Context()
			server, _, err := c.Server(ctx)
			if err != nil {
				return err
			}
			if server.Config["core.https_address"] == "" && server.Config["cluster.https_address"] == "" {
				return cli.Errorf(api.NoAddress, "This server is not available on the network")
			}
			cluster, etag, err := c.Cluster(ctx)
			if err != nil {
				return err
			}
			if cluster.Enabled {
				return errors.New("This server is already clustered")
			}
			op, err := c.UpdateCluster(ctx, api.ClusterPut{Cluster: api.Cluster{ServerName: name, Enabled: true}}, etag)
			if err != nil {
				return err
			}
			if _, err := a.WaitBounded(ctx, c, op, "Enabling clustering"); err != nil {
				return err
			}
			a.Infof("Clustering enabled")
			clusterops.WarnAddresses(ctx, a, c)
			return nil
		},
	}
}
