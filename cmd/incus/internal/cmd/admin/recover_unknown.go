package admin

import (
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"incusd/api"
	"incusd/cmd/incus/internal/cli"
	"incusd/cmd/incus/internal/listing"
)

func unknownColumns() []listing.Column[api.RecoverVolume] {
	return []listing.Column[api.RecoverVolume]{
		{Key: 'r', Title: "REFERENCE", Cell: func(v api.RecoverVolume) string { return v.Reference }},
		{Key: 't', Title: "TYPE", Cell: func(v api.RecoverVolume) string { return v.Type }},
		{Key: 'p', Title: "PROJECT", Cell: func(v api.RecoverVolume) string { return v.Project }},
		{Key: 'n', Title: "NAME", Cell: func(v api.RecoverVolume) string { return v.Name }},
		{Key: 'N', Title: "NOTE", Cell: remarkOn},
	}
}

func recoverListCommand(a *cli.App) *cobra.Command {
	var flags listing.Flags
	var pools []string
	cmd := &cobra.Command{
		Use:     "list",
		Aliases: []string{"ls"},
		Short:   "List the volumes and containers that the database does not know",
		Long:    "List the volumes and containers on this server that the database does not know.\n\n" + listing.ColumnHelp(unknownColumns()),
		Example: "  incus admin recover list --format json",
		Args:    cli.ArgsRange(0, 0),
		RunE: func(cmd *cobra.Command, _ []string) error {
			list, err := listing.New(flags, unknownColumns())
			if err != nil {
				return err
			}
			c := a.ConnectLocal()
			_, scan, err := poolsToScan(cmd.Context(), c, pools)
			if err != nil {
				return err
			}
			result, err := c.ScanPools(cmd.Context(), api.RecoverPost{Pools: scan})
			if err != nil {
				return err
			}
			for _, note := range result.Notes {
				a.Warnf("%s", note)
			}
			return list.Print(a, append(append([]api.RecoverVolume{}, result.UnknownVolumes...), result.Skipped...))
		},
	}
	flags.Register(cmd, "rtpnN")
	addPoolFlag(cmd, &pools)
	return cmd
}

func recoverDiscardCommand(a *cli.App) *cobra.Command {
	var yes bool
	cmd := &cobra.Command{
		Use:   "discard <reference>...",
		Short: "Delete volumes and containers that the database does not know",
		Long: "Delete volumes and containers that the database does not know.\n\n" +
			"\"incus admin recover list\" shows the references. Discarding a root volume also kills its container.\n" +
			"The data cannot be recovered afterwards.",
		Example: "  incus admin recover discard local/custom/default_data",
		Args:    cli.ArgsRange(1, -1),
		RunE: func(cmd *cobra.Command, references []string) error {
			c := a.ConnectLocal()
			result, err := c.ScanPools(cmd.Context(), api.RecoverPost{})
			if err != nil {
				return err
			}
			unknown, names := slices.Concat(result.UnknownVolumes, result.Skipped), ""
			for _, reference := range references {
				at := slices.IndexFunc(unknown, func(v api.RecoverVolume) bool { return v.Reference == reference })
				switch {
				case at >= 0 && unknown[at].SnapshotCount > 0:
					v := unknown[at]
					names += fmt.Sprintf(" - %s: %s %q in project %q, with %d snapshots\n", reference, v.Type, v.Name, v.Project, v.SnapshotCount)
				case at >= 0 && unknown[at].Name != "":
					names += fmt.Sprintf(" - %s: %s %q in project %q\n", reference, unknown[at].Type, unknown[at].Name, unknown[at].Project)
				case at >= 0, strings.Count(reference, "/") == 1: // a container with a volume is listed as that
					names += fmt.Sprintf(" - %s\n", reference)
				default:
					return api.Errorf(api.NotFound, "%q is not an unknown volume or container on this server", reference).WithHint("incus admin recover list shows the references")
				}
			}
			if err := a.ConfirmUnless(cmd.Context(), yes, "The following will be deleted permanently:\n"+names+"Continue? (yes/no): "); err != nil {
				return err
			}
			return a.ForEach(references, func(reference string) error { return c.DiscardUnknown(cmd.Context(), reference) })
		},
	}
	cmd.Flags().BoolVarP(&yes, "yes", "y", false, "Do not ask for confirmation")
	return cmd
}
