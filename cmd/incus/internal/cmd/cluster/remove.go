package cluster

import (
	"context"
	"fmt"

	"github.com/spf13/cobra"

	"incusd/cmd/incus/internal/cli"
	"incusd/cmd/incus/internal/clusterops"
)

// forceWarning is the confirmation prompt of a forced removal, based on that of Incus.
const forceWarning = `Forcefully removing a server from the cluster should only be done as a last
resort.

The removed server will not be functional after this action and will require a
full reset, losing any remaining instance, image or storage volume that
the server may have held.

When possible, a graceful removal should be preferred, this will require you to
move any affected instance, image or storage volume to another server prior to
the server being cleanly removed from the cluster.

The --force flag should only be used if the server has died, been reinstalled
or is otherwise never expected to come back up.

Are you really sure you want to force removing %s? (yes/no): `

func removeCommand(a *cli.App) *cobra.Command {
	var force, rotate, yes bool
	cmd := &cobra.Command{
		Use:     "remove [<remote>:]<member>",
		Aliases: []string{"rm", "delete"},
		Short:   "Remove a member from the cluster",
		Long: "Remove a member from the cluster.\n\nThe member hands over what it does for the cluster, and becomes an empty standalone\n" +
			"server. If it is dead for good, --force removes it as it is. Should it come back, it says\n" +
			"that it was removed, and keeps its volumes until \"incus admin cluster reset\" empties it.",
		Example:           "  incus cluster remove node3\n  incus cluster remove node3 --force",
		Args:              cli.ArgsRange(1, 1),
		ValidArgsFunction: a.CompleteMembers(0),
		RunE: func(cmd *cobra.Command, args []string) error {
			c, name, err := a.Connect(args[0])
			if err != nil {
				return err
			}
			ctx := cmd.Context()
			if force && !yes {
				if err := a.Confirm(ctx, fmt.Sprintf(forceWarning, name), "User aborted delete operation"); err != nil {
					return err
				}
			}
			err = clusterops.WithMemberStatus(ctx, a, c, name, func(ctx context.Context) error { return c.RemoveMember(ctx, name, force, rotate) })
			if err != nil {
				return err
			}
			a.Infof("Member %s removed", name)
			if rotate {
				reportRotatedKey(ctx, a, c)
			}
			return nil
		},
	}
	cmd.Flags().BoolVarP(&force, "force", "f", false, "Remove it although it is offline, or not empty")
	cmd.Flags().BoolVar(&rotate, "rotate-key", false, "Give the cluster another key afterwards, which the member does not have")
	cmd.Flags().BoolVar(&yes, "yes", false, "Do not ask")
	return cmd
}

func replaceCommand(a *cli.App) *cobra.Command {
	return &cobra.Command{
		Use:   "replace [<remote>:]<member>",
		Short: "Issue the token with which a new server takes the place of a dead member",
		Long: "Issue the token with which a new server takes the place of a dead member.\n\nThe new server gets the member's name, and may have its address. The dead member is\n" +
			"removed in the moment in which the new one becomes a member, and not before.",
		Example:           "  incus cluster replace node3",
		Args:              cli.ArgsRange(1, 1),
		ValidArgsFunction: a.CompleteMembers(0),
		RunE: func(cmd *cobra.Command, args []string) error {
			c, name, err := clusterops.ConnectMember(cmd.Context(), a, args[0])
			if err != nil {
				return err
			}
			token, err := c.CreateReplacementToken(cmd.Context(), name)
			if err != nil {
				return err
			}
			a.Infof("Member %s join token, for a server in its place:", name)
			fmt.Fprintln(a.Stdout, token.String())
			return nil
		},
	}
}
