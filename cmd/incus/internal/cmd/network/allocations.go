package network

import (
	"context"

	"github.com/spf13/cobra"

	"incusd/api"
	"incusd/client"
	"incusd/cmd/incus/internal/cli"
	"incusd/cmd/incus/internal/listing"
)

func allocationColumns() []listing.Column[api.NetworkAllocation] {
	return []listing.Column[api.NetworkAllocation]{
		{Key: 'u', Title: "USED BY", Cell: func(a api.NetworkAllocation) string { return a.UsedBy }},
		{Key: 'a', Title: "ADDRESS", Cell: func(a api.NetworkAllocation) string { return a.Address }},
		{Key: 'N', Title: "NETWORK", Cell: func(a api.NetworkAllocation) string { return a.Network }},
		{Key: 't', Title: "TYPE", Cell: func(a api.NetworkAllocation) string { return a.Type }},
		{Key: 'n', Title: "NAT", Cell: func(a api.NetworkAllocation) string { return cli.YesNo(a.NAT) }},
		{Key: 'm', Title: "MAC ADDRESS", Cell: func(a api.NetworkAllocation) string { return a.Hwaddr }},
	}
}

func allocationsCommand(a *cli.App) *cobra.Command {
	var flags listing.Flags
	var allProjects, summary bool
	fetch := func(ctx context.Context, c *client.Client) ([]api.NetworkAllocation, error) {
		return c.NetworkAllocations(ctx, allProjects)
	}
	cmd := &cobra.Command{
		Use: "list-allocations [<remote>:]", Short: "List the address allocations of all networks",
		Long:    "List the subnets of all networks and the addresses allocated from them.\n\n" + listing.ColumnHelp(allocationColumns()),
		Example: "  incus network list-allocations\n  incus network list-allocations --all-projects -c ua -f csv",
		Args:    cli.ArgsRange(0, 1),
		RunE: func(cmd *cobra.Command, args []string) error {
			if !summary {
				return listing.RunAll(a, &flags, allocationColumns(), fetch)(cmd, args)
			}
			flags.Columns = "Nsu"
			return listing.RunAll(a, &flags, summaryColumns(), func(ctx context.Context, c *client.Client) ([]subnetUsage, error) {
				all, err := fetch(ctx, c)
				return summarize(all), err
			})(cmd, args)
		},
	}
	flags.Register(cmd, "uaNtnm")
	flags.Optional = "nNtm"
	cmd.Flags().BoolVar(&allProjects, "all-projects", false, "List entries from all projects")
	cmd.Flags().BoolVar(&summary, "summary", false, "Show the used address ranges of each subnet, without its gateway")
	cmd.MarkFlagsMutuallyExclusive("summary", "columns")
	cmd.Flags().StringVarP(&a.Project, "project", "p", a.Getenv("INCUS_PROJECT"), "List the allocations of the project `NAME`")
	return cmd
}
