package main

import (
	"context"
	"errors"
	"strings"

	"github.com/spf13/cobra"

	"incusd/api"
	"incusd/client"
	"incusd/cmd/incus/internal/table"
)

func (a *app) clusterMembers() *noun[api.ClusterMember, api.ClusterMemberPut] {
	return &noun[api.ClusterMember, api.ClusterMemberPut]{
		app: a, path: "cluster", words: "cluster member", argument: "<member>",
		example: "server1", pair: "user.owner=jane",
		sample:  "roles: [event-hub]\nfailure_domain: rack1\ndescription: The one beside the window\nconfig:\n  user.owner: jane\ngroups: [default]\n",
		renamed: "Member %s renamed to %s",
		missing: "The key %q does not exist on cluster member %q",
		get:     clusteredMember,
		put:     (*client.Client).UpdateMember,
		rename:  (*client.Client).RenameMember,
		part:    func(m *api.ClusterMember) *api.ClusterMemberPut { return &m.ClusterMemberPut },
		config:  func(m *api.ClusterMemberPut) *api.ConfigMap { return &m.Config },
		names:   memberNames,
	}
}

func (a *app) clusterCommand() *cobra.Command {
	members := a.clusterMembers()
	return parent("cluster", "Manage the members of the cluster",
		a.clusterListCommand(), members.showCommand(), a.clusterInfoCommand(), a.clusterDoctorCommand(), a.clusterLogCommand(),
		members.getCommand(), members.setCommand(), members.unsetCommand(), members.editCommand(),
		a.clusterRenameCommand(), a.clusterRoleCommand(), a.clusterGroupCommand(),
		a.clusterEvacuateCommand(), a.clusterRestoreCommand(),
		a.clusterFormCommand(), a.clusterEnableCommand(), a.clusterJoinCommand(), a.clusterAddCommand(), a.clusterListTokensCommand(), a.clusterRevokeTokenCommand(),
		a.clusterRemoveCommand(), a.clusterReplaceCommand(),
		a.clusterUpdateCertificateCommand(), a.clusterRotateKeyCommand())
}

// requireCluster fails unless the server is a member of a cluster.
func requireCluster(ctx context.Context, c *client.Client) error {
	cluster, _, err := c.Cluster(ctx)
	if err != nil {
		return err
	}
	if !cluster.Enabled {
		return refuse(api.NotClustered, "Server isn't part of a cluster")
	}
	return nil
}

// clusteredMember reads a member, and fails if the server is in no cluster.
func clusteredMember(c *client.Client, ctx context.Context, name string) (*api.ClusterMember, string, error) {
	if err := requireCluster(ctx, c); err != nil {
		return nil, "", err
	}
	return c.Member(ctx, name)
}

// member splits "[remote:]member" and connects to the remote. It fails if that server is not clustered. It returns
// the member's name.
func (a *app) member(ctx context.Context, arg string) (*client.Client, string, error) {
	c, name, err := a.server(arg)
	if err != nil {
		return nil, "", err
	}
	return c, name, requireCluster(ctx, c)
}

func memberColumns(f table.Format) []column[api.ClusterMember] {
	return []column[api.ClusterMember]{
		{'n', "NAME", func(m api.ClusterMember) string { return m.ServerName }},
		{'u', "URL", func(m api.ClusterMember) string { return m.URL }},
		{'r', "ROLES", func(m api.ClusterMember) string { return strings.Join(m.Roles, f.Separator()) }},
		{'a', "ARCHITECTURE", func(m api.ClusterMember) string { return m.Architecture }},
		{'f', "FAILURE DOMAIN", func(m api.ClusterMember) string { return m.FailureDomain }},
		{'d', "DESCRIPTION", func(m api.ClusterMember) string { return m.Description }},
		{'s', "STATUS", func(m api.ClusterMember) string { return strings.ToUpper(m.Status) }},
		{'m', "MESSAGE", func(m api.ClusterMember) string { return m.Message }},
	}
}

func (a *app) clusterListCommand() *cobra.Command {
	var flags listFlags
	cmd := &cobra.Command{
		Use:     "list [<remote>:] [<filter>...]",
		Aliases: []string{"ls"},
		Short:   "List the members",
		Long: "List the members.\n\n" + filterHelp("roles=database-leader") +
			columnHelp(append(memberColumns(table.Format{}), memberHealth{}.columns(a.date)...)),
		RunE: func(cmd *cobra.Command, args []string) error {
			health := memberHealth{}
			extra := health.columns(a.date)
			list, err := newListingFunc(flags, func(f table.Format) []column[api.ClusterMember] { return append(memberColumns(f), extra...) })
			if err != nil {
				return err
			}
			c, filters, err := a.filteredRemote(args)
			if err != nil {
				return err
			}
			if err := requireCluster(cmd.Context(), c); err != nil {
				return err
			}
			members, err := fetchSome(cmd.Context(), a, c, filters, func(ctx context.Context, c *client.Client) ([]api.ClusterMember, error) {
				return c.Members(ctx, "")
			})
			if err != nil {
				return err
			}
			if list.shows(extra) {
				if err := health.fetch(cmd.Context(), c); err != nil {
					return err
				}
			}
			return list.print(a, members)
		},
	}
	flags.add(cmd, "nurafdsm")
	cmd.Flags().Bool("all-projects", false, "Has no effect: members belong to no project")
	return cmd
}

func (a *app) clusterInfoCommand() *cobra.Command {
	var withRaft bool
	cmd := &cobra.Command{
		Use:               "info [<remote>:]<member>",
		Short:             "Show how the machine of a member is doing",
		Args:              argCount(1, 1),
		ValidArgsFunction: a.completeMembers(0),
		RunE: func(cmd *cobra.Command, args []string) error {
			c, name, err := a.member(cmd.Context(), args[0])
			if err != nil {
				return err
			}
			if withRaft {
				return a.showRaft(cmd.Context(), c, name)
			}
			state, err := c.MemberState(cmd.Context(), name)
			if err != nil {
				return err
			}
			return table.WriteYAML(a.stdout, state)
		},
	}
	cmd.Flags().BoolVar(&withRaft, "raft", false, "Show the member's part in the replicated store, too; also of one that is offline")
	return cmd
}

// retryStale repeats change if somebody else has changed the same object. change must read the object each time, so
// that the other change is not lost.
func retryStale(change func() error) error {
	const tries = 5
	for n := 1; ; n++ {
		if err := change(); n == tries || !errors.Is(err, api.PreconditionFail) {
			return err
		}
	}
}

func (a *app) clusterRenameCommand() *cobra.Command {
	cmd := a.clusterMembers().renameCommand()
	cmd.Long = cmd.Short + ".\n\nThe member need not be online: it takes its new name from the cluster."
	return cmd
}

func (a *app) clusterEnableCommand() *cobra.Command {
	return &cobra.Command{
		Use:   "enable [<remote>:]<name>",
		Short: "Make this server the first member, called <name>, of a new cluster",
		Args:  argCount(1, 2),
		RunE: func(cmd *cobra.Command, args []string) error {
			if len(args) == 2 && !strings.HasSuffix(args[0], ":") {
				return argCount(1, 1)(cmd, args)
			}
			c, name, err := a.server(strings.Join(args, "")) // the remote may be an argument of its own
			if err != nil {
				return err
			}
			ctx := cmd.Context()
			server, _, err := c.Server(ctx)
			if err != nil {
				return err
			}
			if server.Config["core.https_address"] == "" && server.Config["cluster.https_address"] == "" {
				return refuse(api.NoAddress, "This server is not available on the network")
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
			if _, err := a.await(ctx, c, op, "Enabling clustering"); err != nil {
				return err
			}
			a.say("Clustering enabled")
			a.warnAddresses(ctx, c)
			return nil
		},
	}
}
