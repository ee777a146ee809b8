package instance

import (
	"github.com/spf13/cobra"

	"incusd/api"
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
		RunE: func(cmd *cobra.Command, args []string) error {
			c, name, err := a.ConnectInstance(args[0])
			if err != nil {
				return err
			}
			return c.SignalInstance(cmd.Context(), name, api.InstanceSignalPost{Signal: args[1]})
		},
	}
}
