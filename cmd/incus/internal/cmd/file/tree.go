package file

import (
	"context"
	"io"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"incusd/cmd/incus/internal/cli"
)

// A tree is what the commands operate on: instances, or the custom volumes of a pool.
type tree struct {
	app *cli.App
	// command, noun, argument and sample are the parts of the help that differ.
	command, noun, argument, sample string
	// open starts an SFTP session with the instance or volume that an argument names.
	open func(ctx context.Context, name string) (io.ReadWriteCloser, error)
	// closedHint explains a session that the server has ended.
	closedHint string
}

// examples returns a help section. An @ stands for the instance or volume.
func (t *tree) examples(lines ...string) string {
	prefix := "  " + t.command + " "
	return strings.ReplaceAll(prefix+strings.Join(lines, "\n"+prefix), "@", t.sample)
}

func (t *tree) isRemote(name string) bool {
	_, known := t.app.Config().Remote(name)
	return known
}

// NewCommand returns "incus file".
func NewCommand(a *cli.App) *cobra.Command {
	t := &tree{
		app: a, command: "incus file", noun: "an instance", argument: "[<remote>:]<instance>", sample: "web1",
		closedHint: "the instance was stopped, started, replaced or deleted during the transfer, or its server was; see incus list",
		open: func(ctx context.Context, arg string) (io.ReadWriteCloser, error) {
			c, name, err := a.ConnectInstance(arg)
			if err != nil {
				return nil, err
			}
			return c.Files(ctx, name)
		},
	}
	completed := func(cmd *cobra.Command, complete cobra.CompletionFunc) *cobra.Command {
		cmd.ValidArgsFunction = complete
		return cmd
	}
	onePath, pathThenLocal := cli.CompleteInOrder(t.completePath), cli.CompleteInOrder(t.completePath, nil)
	return cli.NewGroup("file", "Manage files in instances",
		completed(createCommand(t), onePath), completed(deleteCommand(t), t.completePath), completed(editCommand(t), onePath),
		completed(pullCommand(t), pathThenLocal), completed(pushCommand(t), t.completePush), completed(mountCommand(t), pathThenLocal))
}

// NewVolumeCommand returns "incus storage volume file".
func NewVolumeCommand(a *cli.App) *cobra.Command {
	var pool, target string
	t := &tree{
		app: a, command: "incus storage volume file", noun: "a custom volume", argument: "[<remote>:]<pool> <volume>", sample: "local data",
		closedHint: "the volume was renamed, restored or deleted during the transfer, or its server was stopped",
		open: func(ctx context.Context, volume string) (io.ReadWriteCloser, error) {
			c, pool, err := a.ConnectTarget(ctx, pool, target)
			if err != nil {
				return nil, err
			}
			return c.StorageVolumeFiles(ctx, pool, volume)
		},
	}
	// withPool takes the pool out of a command's arguments. A negative position counts from the end.
	withPool := func(cmd *cobra.Command, position, minArgs, maxArgs int) *cobra.Command {
		run := cmd.RunE
		cmd.Args = cli.ArgsRange(minArgs, maxArgs)
		cmd.RunE = func(cmd *cobra.Command, args []string) error {
			at := (position + len(args)) % len(args)
			pool = args[at]
			return run(cmd, slices.Concat(args[:at], args[at+1:]))
		}
		a.AddTargetFlag(cmd, &target)
		return cmd
	}
	return cli.NewGroup("file", "Manage files in custom volumes",
		withPool(createCommand(t), 0, 2, 3), withPool(deleteCommand(t), 0, 2, -1), withPool(editCommand(t), 0, 2, 2),
		withPool(pullCommand(t), 0, 3, -1), withPool(pushCommand(t), -2, 3, -1), withPool(mountCommand(t), 0, 2, 3))
}
