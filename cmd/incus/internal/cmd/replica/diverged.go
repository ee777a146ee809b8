package replica

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"incusd/api"
	"incusd/client"
	"incusd/cmd/incus/internal/cli"
	"incusd/cmd/incus/internal/listing"
)

func divergedCommand(a *cli.App) *cobra.Command {
	return cli.NewGroup("diverged", "Manage the data that were kept after a takeover, a repair or a restore",
		divergedListCommand(a), recoverCommand(a), discardCommand(a))
}

func divergedListCommand(a *cli.App) *cobra.Command {
	columns := []listing.Column[api.DivergedCopy]{
		{Key: 'e', Title: "PROJECT", Cell: func(d api.DivergedCopy) string { return d.Project }},
		{Key: 'n', Title: "INSTANCE", Cell: instanceCell},
		{Key: 'i', Title: "ID", Cell: func(d api.DivergedCopy) string { return d.ID }},
		{Key: 'L', Title: "LOCATION", Cell: func(d api.DivergedCopy) string { return d.Location }},
		{Key: 'd', Title: "DIVERGED AT", Cell: func(d api.DivergedCopy) string { return a.FormatTime(d.DivergedAt) }},
		{Key: 'c', Title: "CAUSE", Cell: func(d api.DivergedCopy) string { return d.Cause }},
		{Key: 'v', Title: "VOLUMES", Cell: func(d api.DivergedCopy) string { return strings.Join(d.Volumes, "\n") }},
		{Key: 'a', Title: "AVAILABLE", Cell: func(d api.DivergedCopy) string { return cli.YesNo(d.Available) }},
	}
	cmd := &cobra.Command{Short: "List diverged copies", Long: "List diverged copies.\n\nA copy is available once its member has returned."}
	return newListCommand(a, cmd, columns, "niLdva", (*client.Client).DivergedCopies)
}

func instanceCell(d api.DivergedCopy) string {
	if d.InstanceGone {
		return d.Instance + " (gone)"
	}
	return d.Instance
}

// divergedName returns the name by which connectDiverged finds a copy. The name of an instance that is gone may be another's.
func divergedName(d api.DivergedCopy) string {
	if d.InstanceGone {
		return d.ID
	}
	return d.Instance
}

func divergedNames(ctx context.Context, c *client.Client, _ []string) ([]string, error) {
	all, err := c.DivergedCopies(ctx, false)
	return cli.NamesOf(all, divergedName), err
}

// connectDiverged parses "[remote:]NAME", where NAME is the ID of a diverged copy, or the name of an instance that has only one.
func connectDiverged(ctx context.Context, a *cli.App, arg string) (*client.Client, api.DivergedCopy, error) {
	c, name, err := a.ConnectInstance(arg)
	if err != nil {
		return nil, api.DivergedCopy{}, err
	}
	all, err := c.DivergedCopies(ctx, false)
	all = slices.DeleteFunc(all, func(d api.DivergedCopy) bool { return d.ID != name && divergedName(d) != name })
	switch {
	case err != nil:
	case len(all) == 0:
		err = api.Errorf(api.NotFound, "There is no diverged copy of %q", name).
			WithHint("see incus replica diverged list; name the copy of an instance that is gone by its ID")
	case len(all) > 1:
		err = api.Errorf(api.BadRequest, "There are %d diverged copies of %q", len(all), name).WithHint("name one by its ID; see incus replica diverged list")
	default:
		return c, all[0], nil
	}
	return nil, api.DivergedCopy{}, err
}

func recoverCommand(a *cli.App) *cobra.Command {
	return &cobra.Command{
		Use:   "recover [<remote>:]<instance>|<ID> <new-name>",
		Short: "Turn a diverged copy into a stopped instance",
		Long: "Turn a diverged copy into a stopped instance on its member.\n\n" +
			"The instance gets new MAC addresses, has no static IP addresses or proxy devices, and mounts the diverged\n" +
			"custom volumes under new names.",
		Example:           "  incus replica diverged recover db db-old\n  incus file pull db-old/var/lib/app/journal .",
		Args:              cli.ArgsRange(2, 2),
		ValidArgsFunction: a.CompleteArgs(divergedNames),
		RunE: func(cmd *cobra.Command, args []string) error {
			c, d, err := connectDiverged(cmd.Context(), a, args[0])
			if err != nil {
				return err
			}
			op, err := c.RecoverDivergedCopy(cmd.Context(), d.ID, args[1])
			return a.Await(cmd.Context(), c, op, err)
		},
	}
}

func discardCommand(a *cli.App) *cobra.Command {
	var yes bool
	cmd := &cobra.Command{
		Use:               "discard [<remote>:]<instance>|<ID>",
		Short:             "Delete a diverged copy",
		Long:              "Delete a diverged copy, which may have the only copy of some writes or of intact files.",
		Example:           "  incus replica diverged discard db",
		Args:              cli.ArgsRange(1, 1),
		ValidArgsFunction: a.CompleteArgs(divergedNames),
		RunE: func(cmd *cobra.Command, args []string) error {
			c, d, err := connectDiverged(cmd.Context(), a, args[0])
			if err != nil {
				return err
			}
			question := fmt.Sprintf("Delete what %s wrote on %s after %s? (yes/no) [default=no]: ", d.Instance, d.Location, a.FormatTime(d.DivergedAt))
			if d.Cause == api.DivergedByRepair || d.Cause == api.DivergedByRestore {
				question = fmt.Sprintf("Delete the version of %s that %s has kept on %s? (yes/no) [default=no]: ",
					d.Instance, d.Location, a.FormatTime(d.CreatedAt))
			}
			if err := a.ConfirmUnless(cmd.Context(), yes, question); err != nil {
				return err
			}
			op, err := c.DiscardDivergedCopy(cmd.Context(), d.ID)
			return a.Await(cmd.Context(), c, op, err)
		},
	}
	cmd.Flags().BoolVarP(&yes, "yes", "y", false, "Delete without asking for confirmation")
	return cmd
}
