// Package admininit implements "incus admin init".
package admininit

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"github.com/spf13/cobra"

	"incusd/api"
	"incusd/client"
	"incusd/cmd/incus/internal/cli"
	"incusd/cmd/incus/internal/dialogue"
	"incusd/cmd/incus/internal/preseed"
	"incusd/cmd/incus/internal/table"
)

// initFlags are the flags of "incus admin init".
type initFlags struct {
	auto, minimal, dump bool
	discardMissing      bool
	dryRun              bool
	preseed             string // empty: not given; "-": stdin
	preseed.AutoOptions
}

// configFlags are the flags that require --auto.
var configFlags = []string{
	"network-address", "network-port", "storage-backend", "storage-create-device", "storage-create-loop", "storage-pool",
}

// NewCommand returns "incus admin init".
func NewCommand(a *cli.App) *cobra.Command {
	var f initFlags
	cmd := &cobra.Command{
		Use:   "init [--preseed [<file>|-]]",
		Short: "Initialize a standalone server, or bootstrap or join a cluster",
		Long: "Initialize a standalone server, or bootstrap or join a cluster.\n\n" +
			"Without flags, the command is interactive and changes nothing until the last question is answered.\n" +
			"Unless it is given an existing interface, it gives a new cluster an encrypted overlay network.\n" +
			"A server that has instances keeps them when it joins; the command first shows what would change.",
		Example: "  incus admin init\n  incus admin init --auto --storage-backend btrfs --storage-create-loop 20\n" +
			"  incus admin init --preseed < server1.yaml\n  incus admin init --preseed --dry-run < join.yaml",
		Args: cli.ArgsRange(0, 1),
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := f.validate(cmd, args); err != nil {
				return err
			}
			return run(cmd.Context(), a, f)
		},
	}
	flags := cmd.Flags()
	flags.BoolVar(&f.auto, "auto", false, "Initialize non-interactively from the flags")
	flags.BoolVar(&f.minimal, "minimal", false, "Initialize non-interactively with a minimal configuration")
	flags.BoolVar(&f.dump, "dump", false, "Print the current configuration as preseed YAML")
	flags.BoolVar(&f.discardMissing, "discard-missing", false, "When replacing a member, give up the instances and volumes in pools that this server lacks")
	flags.BoolVar(&f.dryRun, "dry-run", false, "Check the join in the preseed and print its plan, without changing anything")
	flags.StringVar(&f.preseed, "preseed", "", "Initialize from the preseed YAML in `FILE` (default or -: stdin)")
	flags.Lookup("preseed").NoOptDefVal = "-"
	flags.StringVar(&f.NetworkAddress, "network-address", "", "Listen on `ADDRESS` (with --auto)")
	flags.IntVar(&f.NetworkPort, "network-port", 0, "Listen on `PORT` (with --auto; default 8443)")
	flags.StringVar(&f.StorageBackend, "storage-backend", "", "Create the storage pool with `DRIVER` (with --auto; default dir)")
	flags.StringVar(&f.StorageDevice, "storage-create-device", "", "Create the storage pool on the block device `PATH` (with --auto)")
	flags.IntVar(&f.StorageLoop, "storage-create-loop", 0, "Create the storage pool on a loop device of `GIB` gibibytes (with --auto)")
	flags.StringVar(&f.StoragePool, "storage-pool", "", "Use the existing pool or dataset `NAME`, or name the one from --storage-create-* (with --auto)")
	return cmd
}

// validate rejects incompatible flags before anything is read or changed.
func (f *initFlags) validate(cmd *cobra.Command, args []string) error {
	preseed := cmd.Flags().Changed("preseed")
	if len(args) > 0 {
		if !preseed || f.preseed != "-" {
			return api.Errorf(api.BadRequest, "Invalid number of arguments").WithHint("usage: %s", cmd.UseLine())
		}
		f.preseed = args[0]
	}
	if !preseed {
		f.preseed = ""
	}
	isConfigured := ""
	for _, name := range configFlags {
		if cmd.Flags().Changed(name) {
			isConfigured = name
		}
	}
	switch {
	case f.auto && preseed:
		return errors.New("Can't use --auto and --preseed together")
	case f.minimal && preseed:
		return errors.New("Can't use --minimal and --preseed together")
	case f.minimal && f.auto:
		return errors.New("Can't use --minimal and --auto together")
	case !f.auto && isConfigured != "":
		return errors.New("Configuration flags require --auto")
	case f.discardMissing && (f.auto || f.minimal || f.dump):
		return errDiscardWithoutJoin()
	case f.dryRun && !preseed:
		return errors.New("--dry-run requires --preseed")
	case f.dump && (f.auto || f.minimal || preseed):
		return errors.New("Can't use --dump with other flags")
	case f.NetworkPort != 0 && f.NetworkAddress == "":
		return errors.New("--network-port can't be used without --network-address")
	case f.NetworkPort < 0 || f.NetworkPort > 65535:
		return fmt.Errorf("Invalid port %d: use 1 to 65535", f.NetworkPort)
	}
	if f.StorageBackend == "" || f.StorageBackend == "dir" {
		for _, name := range configFlags[3:] {
			if cmd.Flags().Changed(name) {
				return fmt.Errorf("None of --storage-pool, --storage-create-device or --storage-create-loop may be used with the 'dir' backend: --%s is given", name)
			}
		}
	}
	switch {
	case f.StorageDevice != "" && f.StorageLoop != 0:
		return errors.New("Only one of --storage-create-device or --storage-create-loop can be specified")
	case f.StorageLoop < 0 || cmd.Flags().Changed("storage-create-loop") && f.StorageLoop == 0:
		return errors.New("--storage-create-loop needs a whole number of GiB, at least 1")
	}
	return nil
}

func run(ctx context.Context, a *cli.App, f initFlags) error {
	c := a.ConnectLocal().WithProject("") // setup ignores the current project
	if f.dump {
		return preseed.Dump(ctx, a, c)
	}
	p, err := obtainPreseed(ctx, a, c, f)
	if err != nil {
		return err
	}
	if p.Joins() {
		p.Cluster.DiscardMissing = p.Cluster.DiscardMissing || f.discardMissing
	} else if f.discardMissing || p.Cluster != nil && p.Cluster.DiscardMissing {
		return errDiscardWithoutJoin()
	}
	if f.dryRun && !p.Joins() {
		return api.Errorf(api.BadRequest, "--dry-run only applies to a join").WithHint("omit it, or add cluster_token to the preseed")
	}
	if f.dryRun {
		return preseed.DryRun(ctx, a, c, p)
	}
	if err := applyAndPrint(ctx, a, c, p); err != nil {
		return err
	}
	if a.StdoutIsTerminal && !a.Quiet {
		printResult(ctx, a, c)
	}
	return nil
}

// applyAndPrint applies p, and prints it if the user has asked for that. The preseed of a bootstrap is printed afterwards, even
// after a failure, because only then is it known whether the host can have the proposed network.
func applyAndPrint(ctx context.Context, a *cli.App, c *client.Client, p *preseed.Preseed) error {
	show := func() error {
		if !p.PrintRequested {
			return nil
		}
		return table.WriteYAML(a.Stdout, p.Printable())
	}
	if !p.Joins() {
		err := preseed.Bootstrap(ctx, a, c, p)
		return cmp.Or(err, show())
	}
	if err := show(); err != nil {
		return err
	}
	return preseed.Join(ctx, a, c, p)
}

// obtainPreseed returns the preseed from the file, the flags or the dialogue.
func obtainPreseed(ctx context.Context, a *cli.App, c *client.Client, f initFlags) (*preseed.Preseed, error) {
	switch {
	case f.preseed != "":
		return preseed.Read(a, f.preseed)
	case f.auto || f.minimal:
		return preseed.Auto(ctx, a, c, &f.AutoOptions)
	}
	server, _, err := c.Server(ctx)
	if err != nil {
		return nil, err
	}
	return dialogue.Run(ctx, a, c, server, f.discardMissing)
}

func errDiscardWithoutJoin() error {
	return api.Errorf(api.BadRequest, "--discard-missing and discard_missing only apply to a join").WithHint("omit it, or join with a token from: incus cluster replace NAME")
}
