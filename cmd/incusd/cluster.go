package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/spf13/cobra"

	"incusd/api"
	"incusd/internal/cluster/recovery"
	"incusd/internal/daemon"
)

// clusterCommand has the commands that work on the stores of a server itself, most of them while the daemon is
// stopped.
func clusterCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "cluster",
		Short: "Inspect, repair and recover the cluster database",
		Args:  cobra.NoArgs,
		RunE:  func(cmd *cobra.Command, _ []string) error { return cmd.Help() },
	}
	cmd.AddCommand(listDatabaseCommand(), showCommand(), editCommand(), recoverCommand(), removeRaftNodeCommand(),
		setAddressCommand(), transferLeaderCommand(), resetCommand())
	return cmd
}

// adminCommand has the same commands under the names that incus admin cluster uses.
func adminCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use: "admin", Short: "Administer this server", Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error { return cmd.Help() },
	}
	cmd.AddCommand(clusterCommand())
	return cmd
}

// running reports whether a daemon answers on the socket.
func running(ctx context.Context) bool {
	conn, err := (&net.Dialer{Timeout: time.Second}).DialContext(ctx, "unix", daemon.DefaultPaths().Socket)
	if err != nil {
		return false
	}
	conn.Close()
	return true
}

// readDatabase reads the list of members. A running daemon has locked the stores, so readDatabase asks the daemon;
// otherwise, or if the daemon stops meanwhile, it reads the stores itself.
func readDatabase(ctx context.Context) (api.ClusterDatabase, error) {
	if err := daemon.DefaultPaths().CheckOurs(); err != nil {
		return api.ClusterDatabase{}, err
	}
	if running(ctx) {
		db, err := socket().ClusterDatabase(ctx)
		isStopping := errors.Is(err, api.ShuttingDown) || err != nil && !running(ctx)
		if !isStopping {
			return db, err
		}
	}
	var db api.ClusterDatabase
	err := withStopped(ctx, func(s *recovery.Server) error {
		db = s.Database()
		return nil
	})
	return db, err
}

// How long to wait for a daemon that was told to stop: until it says that it is stopping, and until its stores are
// closed.
const (
	toldTime = time.Second
	endTime  = 15 * time.Second
)

// withStopped runs f on the stores of the stopped server. It waits for a daemon that is stopping, and fails if one goes
// on running. It first refuses the state directory of another product. Otherwise the user would be told to stop that
// product's daemon.
func withStopped(ctx context.Context, f func(*recovery.Server) error) error {
	if err := daemon.DefaultPaths().CheckOurs(); err != nil {
		return err
	}
	start := time.Now()
	for limit := toldTime; running(ctx); time.Sleep(toldTime / 20) {
		if errors.Is(socket().Ready(ctx), api.ShuttingDown) {
			limit = endTime
		}
		if time.Since(start) > limit {
			return recovery.Running()
		}
	}
	s, err := recovery.Open(daemon.DefaultPaths().Offline())
	if err != nil {
		return err
	}
	return errors.Join(f(s), s.Close())
}

func listDatabaseCommand() *cobra.Command {
	var format string
	cmd := &cobra.Command{
		Use:     "list-database",
		Aliases: []string{"ls"},
		Short:   "List the addresses of the voters",
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			db, err := readDatabase(cmd.Context())
			if err != nil {
				return explain(err)
			}
			var rows []string
			for _, m := range db.Members {
				if m.Role == "voter" {
					rows = append(rows, m.Address)
				}
			}
			return writeColumn(cmd.OutOrStdout(), format, "Address", rows)
		},
	}
	cmd.Flags().StringVarP(&format, "format", "f", "table", "Format (csv|json|table|yaml|compact|markdown)")
	return cmd
}

func showCommand() *cobra.Command {
	return &cobra.Command{
		Use:   "show",
		Short: "Show the cluster members recorded in the local database",
		Args:  cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			db, err := readDatabase(cmd.Context())
			if err != nil {
				return explain(err)
			}
			return writeDatabase(cmd.OutOrStdout(), db)
		},
	}
}

func editCommand() *cobra.Command {
	return &cobra.Command{
		Use:   "edit",
		Short: "Edit member addresses while the daemon is stopped",
		Long: "Edit member addresses while the daemon is stopped.\n\n" +
			"Stop all daemons, apply the same list on every member, and start them again. The members reconnect\n" +
			"and the cluster records the new addresses. No files need to be copied.",
		Example: "  incusd cluster edit\n  incusd cluster edit < members.yaml",
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			return explain(withStopped(cmd.Context(), func(s *recovery.Server) error {
				return edit(cmd, s)
			}))
		},
	}
}

func recoverCommand() *cobra.Command {
	var quiet, force bool
	cmd := &cobra.Command{
		Use:   "recover-from-quorum-loss",
		Short: "Recover from quorum loss with this member as the only voter",
		Long: "Recover from quorum loss with this member as the only voter.\n\n" +
			"Use this command only if a majority of the voters is permanently lost. Stop the daemon first. The\n" +
			"cluster continues from the local database, so changes that never reached this member are lost.",
		Example: "  incusd cluster recover-from-quorum-loss",
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			return explain(withStopped(cmd.Context(), func(s *recovery.Server) error {
				return recoverCluster(cmd, s, quiet, force)
			}))
		},
	}
	cmd.Flags().BoolVarP(&quiet, "quiet", "q", false, "Don't require user confirmation")
	cmd.Flags().BoolVar(&force, "force", false, "Proceed even if another member has a newer replica, or this server was removed")
	return cmd
}

const recoverQuestion = `You should run this command only if you are *absolutely* certain that this is
the only database node left in your cluster AND that other database nodes will
never come back (i.e. their daemon won't ever be started again).

This will make this server the only member of the cluster, and it won't
be possible to perform operations on former cluster members anymore.

However all information about former cluster members will be preserved in the
database, so you can possibly inspect it for further recovery.

You'll be able to permanently delete from the database all information about
former cluster members by running "incus cluster remove <member-name> --force".

Do you want to proceed? (yes/no): `

const meshRecoveryWarning = `The mesh drops fenced members, so those at other sites may never learn of this recovery.
If a majority of the former voters starts there, it continues the old cluster and accepts changes.
Start them one at a time, and rejoin each with a token from "incus cluster replace".

`

func recoverCluster(cmd *cobra.Command, s *recovery.Server, quiet, force bool) error {
	ctx, out := cmd.Context(), cmd.OutOrStdout()
	names, err := daemon.DefaultPaths().SavedNames()
	if err != nil {
		fmt.Fprintf(cmd.ErrOrStderr(), "Warning: ignoring the saved IP addresses of members: %v\n", err)
	}
	found, err := s.Survey(ctx, (&net.Dialer{}).DialContext, names)
	if err != nil {
		return err
	}
	refusal, warning := recovery.Judge(found)
	if refusal == nil && warning != nil && !force {
		refusal = warning
	}
	if err := writeSurvey(out, found); err != nil {
		return err
	}
	if refusal != nil {
		return refusal
	}
	fmt.Fprintf(out, "%s\nFormer members will be fenced; non-voters rejoin automatically.\n\n", recovery.Loss(found))
	if s.HasMesh() {
		fmt.Fprint(out, meshRecoveryWarning)
	}
	if !quiet {
		if err := confirm(cmd, recoverQuestion, "Recover operation aborted"); err != nil {
			return err
		}
	}
	done, err := s.Recover(time.Now(), nil)
	if err != nil {
		return err
	}
	fmt.Fprintf(out, "The previous database is saved in %s\n", done.Backup)
	fmt.Fprintf(out, "Recovered as incarnation %d. Start the daemon, then remove or replace the members that are lost.\n", done.Incarnation)
	fmt.Fprintln(out, "All join tokens are revoked, because the recovered state may lack recent uses and revocations.")
	return nil
}

// writeSurvey prints what each member's log holds. The member with the freshest log comes first.
func writeSurvey(w io.Writer, found []recovery.Survivor) error {
	found = slices.Clone(found)
	slices.SortStableFunc(found, func(a, b recovery.Survivor) int { return b.Last.Compare(a.Last) })
	tw := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	fmt.Fprintln(tw, "MEMBER\tADDRESS\tVOTES\tLAST TERM\tLAST INDEX\tCOMMITTED\t")
	for _, f := range found {
		votes, note := "no", f.Problem
		if f.Voter {
			votes = "yes"
		}
		if f.Self {
			note = "this server"
		}
		if !f.Reached {
			fmt.Fprintf(tw, "%s\t%s\t%s\t-\t-\t-\t%s\n", f.Name, f.Address, votes, note)
			continue
		}
		fmt.Fprintf(tw, "%s\t%s\t%s\t%d\t%d\t%d\t%s\n", f.Name, f.Address, votes, f.Last.Term, f.Last.Index, f.Applied, note)
	}
	fmt.Fprintln(tw)
	return tw.Flush()
}

func removeRaftNodeCommand() *cobra.Command {
	var quiet bool
	cmd := &cobra.Command{
		Use:     "remove-raft-node <id>",
		Short:   "Remove a Raft node that is no longer a cluster member",
		Example: "  incusd cluster remove-raft-node 6c1d2f3e-8a4b-4c5d-9e6f-0a1b2c3d4e5f",
		Args:    argCount(1, 1),
		RunE: func(cmd *cobra.Command, args []string) error {
			if !quiet {
				const question = "You should run this command only if you ended up in an\n" +
					"inconsistent state where a node has been uncleanly removed (i.e. it doesn't show\n" +
					"up in \"incus cluster list\" but it's still in the raft configuration).\n\nDo you want to proceed? (yes/no): "
				if err := confirm(cmd, question, "Remove raft node operation aborted"); err != nil {
					return err
				}
			}
			return explain(socket().RemoveRaftNode(cmd.Context(), args[0]))
		},
	}
	cmd.Flags().BoolVarP(&quiet, "quiet", "q", false, "Don't require user confirmation")
	return cmd
}

// confirm asks question, and fails with aborted unless the answer is yes.
func confirm(cmd *cobra.Command, question, aborted string) error {
	fmt.Fprint(cmd.OutOrStdout(), question)
	line, err := bufio.NewReader(cmd.InOrStdin()).ReadString('\n')
	if err != nil && !errors.Is(err, io.EOF) {
		return err
	}
	if !strings.EqualFold(strings.TrimSpace(line), "yes") {
		return errors.New(aborted)
	}
	return nil
}
