// Package replica implements "incus replica".
package replica

import (
	"cmp"
	"context"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"incusd/api"
	"incusd/client"
	"incusd/cmd/incus/internal/cli"
	"incusd/cmd/incus/internal/listing"
)

// NewCommand returns "incus replica".
func NewCommand(a *cli.App) *cobra.Command {
	cmd := cli.NewGroup("replica", "Manage the replicas of instances",
		listCommand(a), showCommand(a), syncCommand(a), verifyCommand(a), promoteCommand(a), divergedCommand(a))
	cmd.Long = cmd.Short + ".\n\nAn instance has a replica on another member " +
		"while it has replication.failover=auto\nor a replication.interval."
	cmd.Example = "  incus config set db replication.failover=auto\n  incus replica list\n" +
		"  incus config set db replication.interval=30s"
	return cmd
}

func age(r api.Replica) string {
	if r.AgeSeconds < 0 {
		return ""
	}
	return (time.Duration(r.AgeSeconds) * time.Second).String()
}

// message returns what matters most about a replica besides its state.
func message(r api.Replica) string {
	switch {
	case r.State == api.ReplicaPromoting:
		return r.Failure
	case !r.OwnerOnline:
		return cmp.Or(r.FailoverReason, "The owner is offline")
	case r.Failure != "":
		return r.Failure
	case r.State == api.ReplicaDamaged:
		return r.Difference
	case r.NextHolder != "":
		return "The replica is moving to " + r.NextHolder
	case r.Holder != "" && !r.HolderOnline:
		return "The holder is offline"
	}
	return r.FailoverReason
}

func replicaColumns() []listing.Column[api.Replica] {
	return []listing.Column[api.Replica]{
		{Key: 'e', Title: "PROJECT", Cell: func(r api.Replica) string { return r.Project }},
		{Key: 'n', Title: "NAME", Cell: func(r api.Replica) string { return r.Instance }},
		{Key: 'o', Title: "OWNER", Cell: func(r api.Replica) string { return r.Owner }},
		{Key: 'h', Title: "HOLDER", Cell: func(r api.Replica) string { return r.Holder }},
		{Key: 'a', Title: "AGE", Cell: age},
		{Key: 's', Title: "STATE", Cell: func(r api.Replica) string { return strings.ToUpper(r.State) }},
		{Key: 'f', Title: "FAILOVER", Cell: func(r api.Replica) string { return strings.ToUpper(r.Failover) }},
		{Key: 'i', Title: "INTERVAL", Cell: func(r api.Replica) string { return r.Interval }},
		{Key: 'r', Title: "ROUND", Cell: func(r api.Replica) string { return strconv.FormatUint(r.Round, 10) }},
		{Key: 'm', Title: "MESSAGE", Cell: message},
	}
}

// newListCommand completes a command that lists the objects of one or all projects. The column e is the project.
func newListCommand[T any](
	a *cli.App, cmd *cobra.Command, columns []listing.Column[T], defaults string,
	read func(c *client.Client, ctx context.Context, allProjects bool) ([]T, error),
) *cobra.Command {
	var flags listing.Flags
	cmd.Use, cmd.Aliases, cmd.Args, cmd.ValidArgsFunction = "list [<remote>:]", []string{"ls"}, cli.ArgsRange(0, 1), a.CompleteRemotes()
	cmd.Long += "\n\n" + listing.ColumnHelp(columns)
	cmd.RunE = listing.RunAll(a, &flags, columns, func(ctx context.Context, c *client.Client) ([]T, error) {
		return read(c, ctx, flags.AllProjects)
	})
	flags.Register(cmd, defaults)
	cmd.Flags().BoolVar(&flags.AllProjects, "all-projects", false, "Include all projects")
	return cmd
}

func listCommand(a *cli.App) *cobra.Command {
	cmd := &cobra.Command{
		Short: "List replicas",
		Long: "List the replicas of the instances that have replication.failover=auto or a replication.interval.\n\n" +
			"A takeover loses the writes within a replica's age.",
		Example: "  incus replica list\n  incus replica list --all-projects --format json",
	}
	return newListCommand(a, cmd, replicaColumns(), "nohasfm", (*client.Client).Replicas)
}

func showCommand(a *cli.App) *cobra.Command {
	return &cobra.Command{
		Use:               "show [<remote>:]<instance>",
		Short:             "Show the replica of an instance as YAML",
		Args:              cli.ArgsRange(1, 1),
		ValidArgsFunction: a.CompleteInstances(0),
		RunE: a.OnInstance(func(ctx context.Context, c *client.Client, name string, _ []string) error {
			return a.PrintYAML(c.Replica(ctx, name))
		}),
	}
}

// update sends a request for the replica that arg names, and returns the name of its instance and the finished operation.
func update(ctx context.Context, a *cli.App, arg string, req api.ReplicaPost, title string) (string, *api.Operation, error) {
	c, name, err := a.ConnectInstance(arg)
	if err != nil {
		return "", nil, err
	}
	op, err := c.UpdateReplica(ctx, name, req)
	if err != nil {
		return "", nil, err
	}
	op, err = a.WaitOrCancel(ctx, c, op, title)
	return name, op, err
}

func syncCommand(a *cli.App) *cobra.Command {
	return &cobra.Command{
		Use:               "sync [<remote>:]<instance>",
		Short:             "Update the replica of an instance",
		Long:              "Update the replica of an instance.\n\nThe command returns when the holder has everything that was written before it.",
		Example:           "  incus replica sync db",
		Args:              cli.ArgsRange(1, 1),
		ValidArgsFunction: a.CompleteInstances(0),
		RunE: func(cmd *cobra.Command, args []string) error {
			_, _, err := update(cmd.Context(), a, args[0], api.ReplicaPost{Action: api.ReplicaSync}, "Syncing replica")
			return err
		},
	}
}

func verifyCommand(a *cli.App) *cobra.Command {
	return &cobra.Command{
		Use:   "verify [<remote>:]<instance>",
		Short: "Compare the replica of an instance with its volumes",
		Long: "Compare the replica of an instance with its volumes and snapshots, and repair it if they differ.\n" +
			"The holder first keeps its version as a diverged copy, because either one may be the damaged one.\n\n" +
			"Both members read all data. The container keeps running, and the rounds continue.",
		Example:           "  incus replica verify db",
		Args:              cli.ArgsRange(1, 1),
		ValidArgsFunction: a.CompleteInstances(0),
		RunE: func(cmd *cobra.Command, args []string) error {
			name, op, err := update(cmd.Context(), a, args[0], api.ReplicaPost{Action: api.ReplicaVerify}, "Verifying replica")
			if err != nil {
				return err
			}
			if difference, _ := op.Metadata["difference"].(string); difference != "" {
				advice, _ := op.Metadata["advice"].(string)
				_, err = fmt.Fprintf(a.Stdout, "%s\nThe replica of %s has been repaired; %s.\n",
					difference, name, cmp.Or(advice, "check the disks of both members"))
			} else {
				_, err = fmt.Fprintf(a.Stdout, "The replica of %s equals its source, as of its last round.\n", name)
			}
			return err
		},
	}
}
