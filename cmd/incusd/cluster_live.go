package main

import (
	"fmt"

	"github.com/spf13/cobra"

	"incusd/client"
	"incusd/internal/cluster/recovery"
	"incusd/internal/daemon"
)

// The commands in this file talk to the running daemon. They are in incusd because the client of Incus runs "admin
// cluster" as a command of the daemon's program.

func setAddressCommand() *cobra.Command {
	var force bool
	cmd := &cobra.Command{
		Use:   "set-address <address>",
		Short: "Change the address of this member",
		Long: "Change the address of this member while the cluster is running.\n\n" +
			"If the daemon is stopped, the address is recorded and announced to the cluster at the next start.",
		Example: "  incusd cluster set-address 192.0.2.111:8443",
		Args:    argCount(1, 1),
		RunE: func(cmd *cobra.Command, args []string) error {
			said := "This member moved to %s\n"
			move := func() error { return socket().SetAddress(cmd.Context(), args[0], force) }
			if !running(cmd.Context()) {
				said = "This member moves to %s when its daemon starts\n"
				move = func() error {
					return withStopped(cmd.Context(), func(s *recovery.Server) error { return s.SetAddress(args[0]) })
				}
			}
			if err := move(); err != nil {
				return explain(err)
			}
			fmt.Fprintf(cmd.OutOrStdout(), said, args[0])
			return nil
		},
	}
	cmd.Flags().BoolVar(&force, "force", false, "Change the address even if other members cannot reach it")
	return cmd
}

func transferLeaderCommand() *cobra.Command {
	return &cobra.Command{
		Use:   "transfer-leader [<member>]",
		Short: "Transfer leadership to the given member, or to any eligible one",
		Args:  argCount(0, 1),
		RunE: func(cmd *cobra.Command, args []string) error {
			name := ""
			if len(args) > 0 {
				name = args[0]
			}
			leader, err := socket().TransferLeader(cmd.Context(), name)
			if err != nil {
				return explain(err)
			}
			fmt.Fprintf(cmd.OutOrStdout(), "Member %s is now the leader\n", leader)
			return nil
		},
	}
}

func resetCommand() *cobra.Command {
	var yes, force bool
	cmd := &cobra.Command{
		Use:   "reset",
		Short: "Reset a removed member to an empty standalone server",
		Args:  cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			const question = "This deletes the cluster's storage pools, volumes and networks on this server, and the local\n" +
				"replica of the cluster state. Are you sure? (yes/no): "
			data, err := socket().MemberData(cmd.Context(), "")
			if err != nil {
				return explain(err)
			}
			if list := data.Describe(); list != "" {
				fmt.Fprintf(cmd.ErrOrStderr(), "A reset permanently deletes the following. To keep them, rejoin with \"incus cluster replace\":\n%s", list)
			}
			if !yes {
				if err := confirm(cmd, question, "Reset operation aborted"); err != nil {
					return err
				}
			}
			if err := socket().ResetCluster(cmd.Context(), force); err != nil {
				return explain(err)
			}
			fmt.Fprintln(cmd.OutOrStdout(), "This server is now standalone")
			return nil
		},
	}
	cmd.Flags().BoolVar(&yes, "yes", false, "Do not prompt for confirmation")
	cmd.Flags().BoolVar(&force, "force", false, "Reset even if the cluster is unreachable and has not removed this server")
	return cmd
}

// socket returns a client of the running daemon of this server. Its calls fail with api.Unavailable if no daemon
// runs.
func socket() *client.Client { return client.Unix(daemon.DefaultPaths().Socket, client.Options{}) }

// Scripts written for Incus know these commands as commands of the daemon's program. incus admin has them, too.

func waitreadyCommand() *cobra.Command {
	var seconds int
	cmd := &cobra.Command{
		Use: "waitready", Short: "Wait until the daemon is ready", Hidden: true, Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			return explain(socket().WaitReady(cmd.Context(), client.Patience(seconds)))
		},
	}
	timeoutFlag(cmd, &seconds)
	return cmd
}

func shutdownCommand() *cobra.Command {
	var seconds int
	var force bool
	cmd := &cobra.Command{
		Use: "shutdown", Short: "Stop the daemon and its containers", Hidden: true, Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			return explain(socket().ShutdownWithin(cmd.Context(), client.Patience(seconds), force))
		},
	}
	timeoutFlag(cmd, &seconds)
	cmd.Flags().BoolVarP(&force, "force", "f", false, "Do not wait for running operations")
	return cmd
}

func timeoutFlag(cmd *cobra.Command, seconds *int) {
	cmd.Flags().IntVarP(seconds, "timeout", "t", 0, fmt.Sprintf("Time out after `SECONDS`; 0 means %d", client.DefaultPatience))
}

// argCount refuses a wrong number of arguments, and shows the command's usage.
func argCount(low, high int) cobra.PositionalArgs {
	return func(cmd *cobra.Command, args []string) error {
		if len(args) >= low && len(args) <= high {
			return nil
		}
		return fmt.Errorf("Invalid number of arguments\nHint: usage: %s", cmd.UseLine())
	}
}
