package instance

import (
	"context"

	"github.com/spf13/cobra"

	"incusd/client"
	"incusd/cmd/incus/internal/cli"
)

func renameCommand(a *cli.App) *cobra.Command {
	var restart bool
	cmd := &cobra.Command{
		Use: "rename [<remote>:]<instance> <new-name>", Short: "Rename an instance",
		Long: "Rename an instance.\n\n" +
			"A running instance needs --restart. If the rename or the start fails, it is started under its former name.",
		Example:           "  incus rename web1 web2\n  incus rename web1 web2 --restart",
		Args:              cli.ArgsRange(2, 2),
		ValidArgsFunction: a.CompleteInstances(0),
		RunE: a.OnInstance(func(ctx context.Context, c *client.Client, name string, args []string) error {
			if !restart {
				return renameInstance(ctx, a, c, name, args[0])
			}
			op, err := c.RenameRunningInstance(ctx, name, args[0])
			return a.Await(ctx, c, op, err)
		}),
	}
	cmd.Flags().BoolVar(&restart, "restart", false, "Shut a running instance down, and start it under the new name")
	return cmd
}

func renameInstance(ctx context.Context, a *cli.App, c *client.Client, from, to string) error {
	op, err := c.RenameInstance(ctx, from, to)
	return a.Await(ctx, c, op, err)
}
