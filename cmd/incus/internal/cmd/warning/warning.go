// Package warning implements "incus warning".
package warning

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"incusd/api"
	"incusd/client"
	"incusd/cmd/incus/internal/cli"
	"incusd/cmd/incus/internal/listing"
)

// NewCommand returns "incus warning".
func NewCommand(a *cli.App) *cobra.Command {
	return cli.NewGroup("warning", "Manage warnings",
		listCommand(a), showCommand(a), acknowledgeCommand(a), deleteCommand(a), testCommand(a))
}

func listCommand(a *cli.App) *cobra.Command {
	var flags listing.Flags
	var all bool
	cmd := &cobra.Command{
		Use:     "list [<remote>:]",
		Aliases: []string{"ls"},
		Short:   "List warnings",
		Long: "List warnings.\n\nAcknowledged and resolved warnings are listed only with --all.\n" +
			"On a terminal, the default columns include the object and the message. The other commands accept the ID\n" +
			"in place of the UUID.\n\n" +
			listing.ColumnHelp(warningColumns(a)),
		Example: "  incus warning list\n  incus warning list --all --format json",
		Args:    cli.ArgsRange(0, 1),
		RunE: func(cmd *cobra.Command, args []string) error {
			c, err := a.ConnectOnly(args)
			if err != nil {
				return err
			}
			if a.TerminalWidth() > 0 && flags.IsDefault() {
				flags.Columns = terminalColumns(all)
			}
			if flags.Columns, err = resolveColumns(cmd, c, flags.Columns); err != nil {
				return err
			}
			return listing.Show(a, flags, warningColumns(a), func() ([]api.Warning, error) {
				warnings, err := c.Warnings(cmd.Context())
				return slices.DeleteFunc(warnings, func(w api.Warning) bool { return !all && w.Status != api.WarningNew }), err
			})
		},
	}
	flags.Register(cmd, "utSscpLl")
	flags.Optional = "cltLs"
	cmd.Flags().BoolVarP(&all, "all", "a", false, "List all warnings")
	return cmd
}

// resolveColumns removes the location from the default columns if the server is not clustered.
func resolveColumns(cmd *cobra.Command, c *client.Client, columns string) (string, error) {
	if !strings.Contains(columns, "L") {
		return columns, nil
	}
	server, _, err := c.Server(cmd.Context())
	switch {
	case err != nil:
		return "", err
	case server.Environment.ServerClustered:
		return columns, nil
	case cmd.Flags().Changed("columns"):
		return "", fmt.Errorf("Can't specify column L when not clustered")
	}
	return strings.ReplaceAll(columns, "L", ""), nil
}

func warningNames(ctx context.Context, c *client.Client, _ []string) ([]string, error) {
	warnings, err := c.Warnings(ctx)
	return cli.NamesOf(warnings, func(w api.Warning) string { return w.UUID }), err
}

// connectWarning parses "[remote:]UUID" or "[remote:]ID", and returns a client and the UUID.
func connectWarning(a *cli.App) cli.Connector {
	return func(cmd *cobra.Command, arg string) (*client.Client, string, error) {
		c, uuid, err := a.Required("warning UUID")(cmd, arg)
		if err == nil && len(uuid) == idLength {
			uuid, err = resolveID(cmd.Context(), a, c, uuid)
		}
		return c, uuid, err
	}
}

// resolveID returns the UUID of the only warning with that ID.
func resolveID(ctx context.Context, a *cli.App, c *client.Client, id string) (string, error) {
	uuids, err := warningNames(ctx, c, nil)
	if err != nil {
		return "", err
	}
	uuids = slices.DeleteFunc(uuids, func(uuid string) bool { return !strings.HasPrefix(uuid, id) })
	switch len(uuids) {
	case 0:
		return "", a.NotFoundf("Warning not found")
	case 1:
		return uuids[0], nil
	}
	return "", api.Errorf(api.BadRequest, "Several warnings have the ID %s", id).WithHint("use a UUID: %s", strings.Join(uuids, ", "))
}

func showCommand(a *cli.App) *cobra.Command {
	return &cobra.Command{
		Use:               "show [<remote>:]<UUID>",
		Short:             "Show a warning as YAML",
		Args:              cli.ArgsRange(1, 1),
		ValidArgsFunction: a.CompleteArgs(warningNames),
		RunE: connectWarning(a).Run(func(ctx context.Context, c *client.Client, uuid string, _ []string) error {
			return a.PrintYAML(c.Warning(ctx, uuid))
		}),
	}
}

func acknowledgeCommand(a *cli.App) *cobra.Command {
	return &cobra.Command{
		Use:     "acknowledge [<remote>:]<UUID>",
		Aliases: []string{"ack"},
		Short:   "Acknowledge a warning",
		Long: "Acknowledge a warning.\n\n" +
			"The warning is then listed only with --all, until its severity increases or it recurs after being\n" +
			"resolved.",
		Args:              cli.ArgsRange(1, 1),
		ValidArgsFunction: a.CompleteArgs(warningNames),
		RunE: connectWarning(a).Run(func(ctx context.Context, c *client.Client, uuid string, _ []string) error {
			return c.UpdateWarning(ctx, uuid, api.WarningPut{Status: api.WarningAcknowledged})
		}),
	}
}

// deleteCommand deletes warnings, continuing after failures and reporting all of them.
func deleteCommand(a *cli.App) *cobra.Command {
	var all bool
	cmd := &cobra.Command{
		Use:     "delete [<remote>:]<UUID>... | --all [<remote>:]",
		Aliases: []string{"rm", "remove"},
		Short:   "Delete warnings",
		Long:    "Delete warnings.\n\nA deleted warning reappears if its cause persists; acknowledge it instead.",
		Example: "  incus warning delete --all",
		Args: func(cmd *cobra.Command, args []string) error {
			if all {
				return cli.ArgsRange(0, 1)(cmd, args)
			}
			return cli.ArgsRange(1, -1)(cmd, args)
		},
		ValidArgsFunction: a.CompleteArgs(warningNames),
		RunE: func(cmd *cobra.Command, args []string) error {
			if all {
				return deleteAllWarnings(cmd.Context(), a, args)
			}
			var errs []error
			for _, arg := range args {
				c, uuid, err := connectWarning(a)(cmd, arg)
				if err == nil {
					err = c.DeleteWarning(cmd.Context(), uuid)
				}
				errs = append(errs, err)
			}
			return errors.Join(errs...)
		},
	}
	cmd.Flags().BoolVarP(&all, "all", "a", false, "Delete all warnings")
	return cmd
}

func deleteAllWarnings(ctx context.Context, a *cli.App, args []string) error {
	c, rest, err := a.ConnectLeading(args)
	if err != nil {
		return err
	}
	if len(rest) > 0 {
		return fmt.Errorf("--all cannot be used together with other arguments")
	}
	warnings, err := c.Warnings(ctx)
	if err != nil {
		return err
	}
	var errs []error
	for _, w := range warnings {
		if err := c.DeleteWarning(ctx, w.UUID); !errors.Is(err, api.NotFound) { // deleted concurrently, or expired
			errs = append(errs, err)
		}
	}
	return errors.Join(errs...)
}
