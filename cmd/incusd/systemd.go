package main

import (
	"github.com/spf13/cobra"

	"incusd/internal/daemon"
)

// activateCommand is for a service manager that holds the socket and starts the daemon at the first connection. The
// service manager runs this command at boot.
func activateCommand() *cobra.Command {
	return &cobra.Command{
		Use:   "activateifneeded",
		Short: "Let the daemon be started by its socket, if it has work",
		Long: "Let the daemon be started by its socket, if it has work.\n\n" +
			"It has if it listens on the network or is a member of a cluster. Then this command connects\nto the unix socket, and waits for an answer; otherwise it does nothing.",
		Hidden: true,
		Args:   cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			needed, err := daemon.DefaultPaths().NeedsStart()
			if err == nil && needed {
				_, _, err = socket().Server(cmd.Context())
			}
			return explain(err)
		},
	}
}
