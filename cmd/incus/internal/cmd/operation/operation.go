// Package operation implements "incus operation".
package operation

import (
	"context"
	"strings"

	"github.com/spf13/cobra"

	"incusd/api"
	"incusd/client"
	"incusd/cmd/incus/internal/cli"
	"incusd/cmd/incus/internal/listing"
)

// NewCommand returns "incus operation".
func NewCommand(a *cli.App) *cobra.Command {
	return cli.NewGroup("operation", "Manage background operations",
		listCommand(a), showCommand(a), deleteCommand(a))
}

func operationColumns(a *cli.App) []listing.Column[api.Operation] {
	return []listing.Column[api.Operation]{
		{Key: 'i', Title: "ID", Cell: func(op api.Operation) string { return op.ID }},
		{Key: 't', Title: "TYPE", Cell: func(op api.Operation) string { return strings.ToUpper(op.Class) }},
		{Key: 'd', Title: "DESCRIPTION", Cell: func(op api.Operation) string { return op.Description }},
		{Key: 's', Title: "STATE", Cell: func(op api.Operation) string { return strings.ToUpper(op.Status) }},
		{Key: 'c', Title: "CANCELABLE", Cell: func(op api.Operation) string { return cli.YesNo(op.MayCancel) }},
		{Key: 'C', Title: "CREATED", Cell: func(op api.Operation) string { return a.FormatTime(op.CreatedAt) }},
		{Key: 'L', Title: "LOCATION", Cell: func(op api.Operation) string { return op.Location }},
	}
}

func listCommand(a *cli.App) *cobra.Command {
	var flags listing.Flags
	var allProjects bool
	cmd := &cobra.Command{
		Use:     "list [<remote>:]",
		Aliases: []string{"ls"},
		Short:   "List operations",
		Long: "List operations.\n\nFinished operations remain listed for 5 seconds.\n\n" +
			listing.ColumnHelp(operationColumns(a)),
		Example: "  incus operation list --all-projects",
		Args:    cli.ArgsRange(0, 1),
		RunE: func(cmd *cobra.Command, args []string) error {
			c, err := a.ConnectOnly(args)
			if err != nil {
				return err
			}
			if !cmd.Flags().Changed("columns") {
				clustered, err := cli.IsClustered(cmd.Context(), c)
				if err != nil {
					return err
				}
				if clustered {
					flags.Columns += "L"
				}
			}
			return listing.Show(a, flags, operationColumns(a), func() ([]api.Operation, error) {
				return c.Operations(cmd.Context(), allProjects)
			})
		},
	}
	flags.Register(cmd, "itdscC")
	flags.Optional = "ctCL"
	cmd.Flags().BoolVar(&allProjects, "all-projects", false, "List operations from all projects")
	return cmd
}

func showCommand(a *cli.App) *cobra.Command {
	return &cobra.Command{
		Use:               "show [<remote>:]<operation>",
		Short:             "Show an operation",
		Args:              cli.ArgsRange(1, 1),
		ValidArgsFunction: completeOperations(a),
		RunE: a.OnName(func(ctx context.Context, c *client.Client, id string, _ []string) error {
			return a.PrintYAML(c.Operation(ctx, id))
		}),
	}
}

func deleteCommand(a *cli.App) *cobra.Command {
	return &cobra.Command{
		Use:               "delete [<remote>:]<operation>...",
		Aliases:           []string{"cancel", "rm", "remove"},
		Short:             "Cancel operations",
		Args:              cli.ArgsRange(1, -1),
		ValidArgsFunction: completeOperations(a),
		RunE: a.OnEachName(func(ctx context.Context, c *client.Client, id string) error {
			err := c.CancelOperation(ctx, id)
			return a.ReportSuccess(err, "Operation %s deleted", id)
		}),
	}
}

func completeOperations(a *cli.App) cobra.CompletionFunc {
	return a.Complete(0, func(ctx context.Context, c *client.Client) ([]string, error) {
		operations, err := c.Operations(ctx, false)
		return cli.NamesOf(operations, func(op api.Operation) string { return op.ID }), err
	})
}
