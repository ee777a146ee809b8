package instance

import (
	"context"

	"github.com/spf13/cobra"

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
