// Package version implements "incus version".
package version

import (
	"fmt"

	"github.com/spf13/cobra"

	"incusd/api"
	"incusd/cmd/incus/internal/cli"
	"incusd/internal/shared/buildinfo"
)

// NewCommand returns "incus version".
func NewCommand(a *cli.App) *cobra.Command {
	return &cobra.Command{
		Use:   "version [<remote>:]",
		Short: "Show the client and server versions",
		Long: "Show the client and server versions.\n\n" +
			"\"Version\" is the Incus release whose protocol the program implements; \"build\" identifies the program\n" +
			"itself. To see the build of every member, run \"incus cluster list -c nsv\".",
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
