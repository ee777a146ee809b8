// Package version implements "incus version".
package version

import (
	"fmt"

	"github.com/spf13/cobra"

	"incusd/api"
	"incusd/buildinfo"
	"incusd/cmd/incus/internal/cli"
)

// NewCommand returns "incus version".
func NewCommand(a *cli.App) *cobra.Command {
	return &cobra.Command{
		Use:   "version [<remote>:]",
		Short: "Show the versions of this command and of the daemon",
		Long: "Show the versions of this command and of the daemon.\n\n" +
			"The versions are those of the protocol, as Incus counts them. The builds are those of the programs themselves.\n" +
			"For all members, see: incus cluster list -c nsv",
		Args: cli.ArgsRange(0, 1),
		RunE: func(cmd *cobra.Command, args []string) error {
			c, _, err := a.ConnectLeading(args)
			if err != nil {
				return err
			}
			version, serverBuild := "unreachable", "unreachable"
			if server, _, err := c.Server(cmd.Context()); err == nil {
				version = server.Environment.ServerVersion
				if serverBuild, err = c.Build(cmd.Context()); err != nil {
					serverBuild = "unknown"
				}
			}
			fmt.Fprintf(a.Stdout, "Client version: %s\nServer version: %s\n", api.Version, version)
			fmt.Fprintf(a.Stdout, "Client build: %s\nServer build: %s\n", buildinfo.Version(), serverBuild)
			return nil
		},
	}
}
