package instance

import (
	"context"

	"github.com/spf13/cobra"

	"incusd/api"
	"incusd/client"
	"incusd/cmd/incus/internal/cli"
)

func signalCommand(a *cli.App) *cobra.Command {
	return &cobra.Command{
		Use: "signal [<remote>:]<instance> <signal>", Short: "Send a signal to the program of an instance",
		Long: "Send a signal to the program of an application container, or to the init of a system container.\n\n" +
			"The signal is a name, with or without SIG, or a number. The image needs no shell.",
		Example:           "  incus signal web1 HUP",
		Args:              cli.ArgsRange(2, 2),
		ValidArgsFunction: a.CompleteInstances(0),
		RunE: a.OnInstance(func(ctx context.Context, c *client.Client, name string, args []string) error {
			return c.SignalInstance(ctx, name, api.InstanceSignalPost{Signal: args[0]})
		}),
	}
}
