package admin

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"

	"github.com/spf13/cobra"

	"incusd/api"
	"incusd/client"
	"incusd/cmd/incus/internal/cli"
	"incusd/cmd/incus/internal/clusterops"
)

// clusterCommand returns "incus admin cluster". Subcommands that work directly on this server's stores, mostly while
// the daemon is stopped, are delegated to incusd.
func clusterCommand(a *cli.App) *cobra.Command {
	return cli.NewGroup("cluster", "Manage cluster leadership, recovery and backups",
		transferLeaderCommand(a), clusterDisableCommand(a), clusterResetCommand(a),
		backupCommand(a), restoreCommand(a),
		offlineCommand(a, "list-database", "List the addresses of the voters", "ls"),
		offlineCommand(a, "show", "Show the cluster members recorded in the local database"),
		offlineCommand(a, "edit", "Edit member addresses while the daemon is stopped"),
		offlineCommand(a, "set-address", "Change the address of this member"),
		offlineCommand(a, "recover-from-quorum-loss", "Recover from quorum loss with this member as the only voter"),
		offlineCommand(a, "remove-raft-node", "Remove a Raft node that is no longer a cluster member"),
	)
}

// offlineCommand returns a command that passes all its arguments to incusd.
func offlineCommand(a *cli.App, name, short string, aliases ...string) *cobra.Command {
	return &cobra.Command{
		Use: name, Aliases: aliases, Short: short, DisableFlagParsing: true,
		Long: short + ".\n\nThis command runs \"incusd cluster " + name + "\" with the same arguments.",
		RunE: func(cmd *cobra.Command, args []string) error {
			program, err := findDaemon()
			if err != nil {
				return err
			}
			run := exec.CommandContext(cmd.Context(), program, append([]string{"admin", "cluster", name}, args...)...)
			return a.RunProgram(run)
		},
	}
}

// findDaemon looks for incusd in PATH, then in the directory of this executable.
func findDaemon() (string, error) {
	if path, err := exec.LookPath("incusd"); err == nil {
		return path, nil
	}
	if self, err := os.Executable(); err == nil {
		sibling := filepath.Join(filepath.Dir(self), "incusd")
		if _, err := os.Stat(sibling); err == nil {
			return sibling, nil
		}
	}
	return "", errors.New("incusd was not found in PATH or next to incus: run this command on a host where the daemon is installed")
}

func transferLeaderCommand(a *cli.App) *cobra.Command {
	return &cobra.Command{
		Use:     "transfer-leader [[<remote>:]<member>]",
		Short:   "Transfer leadership to the given member, or to any eligible one",
		Example: "  incus admin cluster transfer-leader\n  incus admin cluster transfer-leader server2",
		Args:    cli.ArgsRange(0, 1),

		ValidArgsFunction: a.CompleteMembers(0),
		RunE: clusterops.OnMember(a, func(ctx context.Context, c *client.Client, name string, _ []string) error {
			leader, err := c.TransferLeader(ctx, name)
			return a.ReportSuccess(err, "Member %s is now the leader", leader)
		}),
	}
}

func clusterDisableCommand(a *cli.App) *cobra.Command {
	var yes bool
	cmd := &cobra.Command{
		Use:   "disable",
		Short: "Disable clustering on this server",
		Long: "Disable clustering on this server.\n\n" +
			"The last member of a cluster keeps its storage pools, networks and profiles. Any other member is\n" +
			"removed from the cluster and becomes an empty standalone server.",
		Args: cli.ArgsRange(0, 0),
		RunE: func(cmd *cobra.Command, _ []string) error {
			ctx, c := cmd.Context(), a.ConnectLocal()
			cluster, etag, err := c.Cluster(ctx)
			if err != nil {
				return err
			}
			if !cluster.Enabled {
				return cli.Errorf(api.NotClustered, "Server isn't part of a cluster")
			}
			members, err := c.Members(ctx, "")
			if err != nil {
				return err
			}
			question := fmt.Sprintf("Are you sure you want to disable clustering on %s? (yes/no): ", cluster.ServerName)
			if len(members) > 1 {
				question = fmt.Sprintf("%s is not the only member: it leaves the cluster and becomes an empty standalone server.\n", cluster.ServerName) + question
			}
			if err := a.ConfirmUnless(ctx, yes, question); err != nil {
				return err
			}
			err = clusterops.FollowRemoval(ctx, a, c, cluster.ServerName, func(ctx context.Context) error {
				_, err := c.UpdateCluster(ctx, api.ClusterPut{}, etag)
				return err
			})
			return a.ReportSuccess(err, "Clustering disabled")
		},
	}
	cmd.Flags().BoolVar(&yes, "yes", false, "Do not prompt for confirmation")
	return cmd
}

func clusterResetCommand(a *cli.App) *cobra.Command {
	var yes, force bool
	cmd := &cobra.Command{
		Use:   "reset",
		Short: "Reset a removed member to an empty standalone server",
		Long: "Reset a member that was removed from its cluster, or lost it, to an empty standalone server.\n\n" +
			"This lists and deletes the containers and volumes on this server, and its storage pools and networks.\n" +
			"To rejoin with them instead, see \"incus cluster replace\". The server keeps its key and addresses.\n" +
			"A member of a working cluster cannot be reset: use \"incus cluster remove\".",
		Args: cli.ArgsRange(0, 0),
		RunE: func(cmd *cobra.Command, _ []string) error {
			const question = "This deletes the cluster's storage pools, volumes and networks on this server, and the local\n" +
				"replica of the cluster state. Are you sure? (yes/no): "
			data, err := clusterops.DataOf(cmd.Context(), a.ConnectLocal(), "")
			if err != nil {
				return err
			}
			clusterops.PrintData(a, `A reset permanently deletes the following. To keep them, rejoin with "incus cluster replace"`, data)
			if err := a.ConfirmUnless(cmd.Context(), yes, question); err != nil {
				return err
			}
			err = a.ConnectLocal().ResetCluster(cmd.Context(), force)
			return a.ReportSuccess(err, "This server is now standalone")
		},
	}
	cmd.Flags().BoolVar(&yes, "yes", false, "Do not prompt for confirmation")
	cmd.Flags().BoolVar(&force, "force", false, "Reset even if the cluster is unreachable and has not removed this server")
	return cmd
}
