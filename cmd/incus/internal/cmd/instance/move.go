package instance

import (
	"context"
	"slices"

	"github.com/spf13/cobra"

	"incusd/api"
	"incusd/client"
	"incusd/cmd/incus/internal/cli"
)

func renameCommand(a *cli.App) *cobra.Command {
	return &cobra.Command{
		Use: "rename [<remote>:]<instance> <new-name>", Short: "Rename a stopped instance",
		Example:           "  incus rename web1 web2",
		Args:              cli.ArgsRange(2, 2),
		ValidArgsFunction: a.CompleteInstances(0),
		RunE: func(cmd *cobra.Command, args []string) error {
			c, name, err := a.ConnectInstance(args[0])
			if err != nil {
				return err
			}
			return renameInstance(cmd.Context(), a, c, name, args[1])
		},
	}
}

func renameInstance(ctx context.Context, a *cli.App, c *client.Client, from, to string) error {
	op, err := c.RenameInstance(ctx, from, to)
	if err == nil {
		_, err = a.Wait(ctx, c, op, "")
	}
	return err
}

// moveFlags are the Incus flags that request a migration, or configure its destination.
var moveFlags = []string{
	"allow-inconsistent", "config", "device", "instance-only", "mode", "no-profiles", "profile", "stateless", "storage", "target", "target-project",
}

const moveFlagUsage = "Not supported: instances can only be renamed"

// moveCommand renames an instance. It accepts moveFlags only to suggest an alternative.
func moveCommand(a *cli.App) *cobra.Command {
	cmd := &cobra.Command{
		Use: "move [<remote>:]<instance> [<remote>:]<new-name>", Aliases: []string{"mv"}, Short: "Rename a stopped instance",
		Example:           "  incus move web1 web2",
		Args:              cli.ArgsRange(1, 2),
		ValidArgsFunction: a.CompleteInstances(0),
		RunE: func(cmd *cobra.Command, args []string) error {
			source, destination := args[0], append(args, "")[1]
			from, name, err := a.ParseRemote(source)
			if err != nil {
				return err
			}
			to, next, err := a.ParseRemote(destination)
			switch {
			case err != nil:
				return err
			case slices.ContainsFunc(moveFlags, cmd.Flags().Changed) || destination != "" && from != to:
				return api.Errorf(api.NotImplemented, "Instances cannot be moved to another member, pool, project or cluster yet").
					WithHint("copy it there and delete it here: incus copy %s NEW-NAME, with the same flags", source)
			case next == "":
				return api.Errorf(api.BadRequest, "You must specify a destination instance name").WithHint("incus move %s NEW-NAME", source)
			}
			c, _, err := a.ConnectInstance(source)
			if err != nil {
				return err
			}
			return renameInstance(cmd.Context(), a, c, name, next)
		},
	}
	flags := cmd.Flags()
	for _, name := range moveFlags {
		switch name {
		case "allow-inconsistent", "instance-only", "no-profiles", "stateless":
			flags.Bool(name, false, moveFlagUsage)
		case "config", "device", "profile", "storage":
			flags.StringArrayP(name, name[:1], nil, moveFlagUsage)
		default:
			flags.String(name, "", moveFlagUsage)
		}
	}
	return cmd
}
