package main

import (
	"context"

	"github.com/spf13/cobra"

	"incusd/api"
	"incusd/client"
)

func allocationColumns() []column[api.NetworkAllocation] {
	return []column[api.NetworkAllocation]{
		{'u', "USED BY", func(a api.NetworkAllocation) string { return a.UsedBy }},
		{'a', "ADDRESS", func(a api.NetworkAllocation) string { return a.Address }},
		{'t', "TYPE", func(a api.NetworkAllocation) string { return a.Type }},
		{'n', "NAT", func(a api.NetworkAllocation) string { return yesOrNo(a.NAT) }},
		{'m', "MAC ADDRESS", func(a api.NetworkAllocation) string { return a.Hwaddr }},
	}
}

func (a *app) networkAllocationsCommand() *cobra.Command {
	var flags listFlags
	var everywhere bool
	cmd := &cobra.Command{
		Use: "list-allocations [<remote>:]", Short: "List the addresses of all networks, and those that they have given",
		Long:    "List the addresses of all networks, and those that they have given.\n\n" + columnHelp(allocationColumns()),
		Example: "  incus network list-allocations\n  incus network list-allocations --all-projects -c ua -f csv",
		Args:    argCount(0, 1),
		RunE: listAll(a, &flags, allocationColumns(), func(ctx context.Context, c *client.Client) ([]api.NetworkAllocation, error) {
			return c.NetworkAllocations(ctx, everywhere)
		}),
	}
	flags.add(cmd, "uatnm")
	cmd.Flags().BoolVar(&everywhere, "all-projects", false, "List those of all projects")
	cmd.Flags().StringVarP(&a.project, "project", "p", a.getenv("INCUS_PROJECT"), "List those of the project called `NAME`")
	return cmd
}
