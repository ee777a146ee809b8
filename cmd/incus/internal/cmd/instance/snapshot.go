package instance

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"path"
	"strings"

	"github.com/spf13/cobra"

	"incusd/api"
	"incusd/client"
	"incusd/cmd/incus/internal/cli"
	"incusd/cmd/incus/internal/instanceops"
	"incusd/cmd/incus/internal/listing"
)

func snapshotCommand(a *cli.App) *cobra.Command {
	return cli.NewGroup("snapshot", "Manage instance snapshots",
		snapshotCreateCommand(a), snapshotDeleteCommand(a), snapshotListCommand(a), snapshotRenameCommand(a), snapshotRestoreCommand(a), snapshotShowCommand(a))
}

func completeSnapshot(a *cli.App) cobra.CompletionFunc {
	return a.CompleteArgs(cli.NamesIn("instances"), func(ctx context.Context, c *client.Client, args []string) ([]string, error) {
		all, err := c.InstanceSnapshots(ctx, args[0])
		return cli.NamesOf(all, func(s api.InstanceSnapshot) string { return s.Name }), err
	})
}

// onSnapshot returns the RunE function of a command whose arguments are an instance and between least and most names. The
// first name may be joined to the instance with a slash.
func onSnapshot(a *cli.App, least, most int, run cli.Action) func(*cobra.Command, []string) error {
	return func(cmd *cobra.Command, args []string) error {
		c, instance, err := a.ConnectInstance(args[0])
		if err != nil {
			return err
		}
		names := args[1:]
		if parent, name, ok := strings.Cut(instance, "/"); ok {
			instance, names = parent, append([]string{name}, names...)
		}
		if err := cli.ArgsRange(least, most)(cmd, names); err != nil {
			return err
		}
		if least > 0 && names[0] == "" {
			return api.Errorf(api.BadRequest, "Missing snapshot name").WithHint("see incus snapshot list %s", args[0])
		}
		return run(cmd.Context(), c, instance, names)
	}
}

func snapshotCreateCommand(a *cli.App) *cobra.Command {
	var expiry cli.ExpiryFlags
	var stateful, reuse, withVolumes bool
	cmd := &cobra.Command{
		Use: "create [<remote>:]<instance> [<snapshot>]", Aliases: []string{"add"}, Short: "Create an instance snapshot",
		Long: "Create an instance snapshot.\n\n" +
			"The snapshot holds the root disk and the configuration. With --with-volumes it also holds the attached custom\n" +
			"volumes at the same moment, and they are restored and deleted with it. Without a name, the key\n" +
			"snapshots.pattern generates one. If stdin is not a terminal, expires_at is read from it as YAML.",
		Example: "  incus snapshot create web1\n  incus snapshot create web1 before-upgrade --with-volumes --expiry 2w",
		Args:    cli.ArgsRange(1, 2), ValidArgsFunction: a.CompleteInstances(0),
	}
	cmd.RunE = onSnapshot(a, 0, 1, func(ctx context.Context, c *client.Client, instance string, names []string) error {
		post := api.InstanceSnapshotsPost{Name: cli.Arg(names, 0), Stateful: stateful}
		var err error
		if post.ExpiresAt, err = expiry.ExpiresAt(a); err != nil {
			return err
		}
		name, err := createSnapshot(ctx, a, c, instance, post, reuse, withVolumes)
		if err == nil && !withVolumes {
			instanceops.ReadAttachments(ctx, a, c, cmd.Flags().Arg(0), instance).WarnNotSnapshotted(name)
		}
		return err
	})
	expiry.Register(cmd)
	cmd.Flags().BoolVar(&stateful, "stateful", false, "Also save the running state (not supported)")
	cmd.Flags().BoolVar(&reuse, "reuse", false, "Delete an existing snapshot of that name first")
	cmd.Flags().BoolVar(&withVolumes, "with-volumes", false, "Also snapshot the attached custom volumes, at the same moment")
	return cmd
}

// createSnapshot returns the name of the new snapshot.
func createSnapshot(ctx context.Context, a *cli.App, c *client.Client, instance string, post api.InstanceSnapshotsPost,
	reuse, withVolumes bool) (string, error) {
	put, err := cli.ReadObject[api.InstanceSnapshotPut](a)
	if err != nil {
		return "", err
	}
	if post.ExpiresAt == nil && !put.ExpiresAt.IsZero() {
		post.ExpiresAt = &put.ExpiresAt
	}
	begin := c.CreateInstanceSnapshot
	if withVolumes {
		begin = c.CreateInstanceSnapshotWithVolumes
	}
	if reuse && post.Name != "" && !post.Stateful { // the server refuses a stateful one, which must not cost the old one
		if withVolumes { // neither must Incus, which lacks the call. incusd rejects the name, and does nothing.
			_, err := begin(ctx, instance, api.InstanceSnapshotsPost{Name: "/"})
			if errors.Is(err, api.NotImplemented) {
				return "", err
			}
		}
		if err := deleteSnapshot(ctx, a, c, instance, post.Name); err != nil && !errors.Is(err, api.NotFound) {
			return "", err
		}
	}
	op, err := begin(ctx, instance, post)
	if err == nil {
		op, err = a.Wait(ctx, c, op, "")
	}
	if err != nil || post.Name != "" {
		return post.Name, err
	}
	name := client.InstanceSnapshotOf(op)
	fmt.Fprintf(a.Stdout, "Instance snapshot name is: %s\n", name)
	return name, nil
}

func snapshotDeleteCommand(a *cli.App) *cobra.Command {
	var ask bool
	cmd := &cobra.Command{
		Use: "delete [<remote>:]<instance> <snapshot>", Aliases: []string{"rm", "remove"}, Short: "Delete an instance snapshot",
		Example: "  incus snapshot delete web1 snap0",
		Args:    cli.ArgsRange(1, 2), ValidArgsFunction: completeSnapshot(a),
		RunE: onSnapshot(a, 1, 1, func(ctx context.Context, c *client.Client, instance string, names []string) error {
			if ask {
				if err := confirmDeletion(ctx, a.Prompter(), fmt.Sprintf("snapshot %s from %s", names[0], instance)); err != nil {
					return err
				}
			}
			return deleteSnapshot(ctx, a, c, instance, names[0])
		}),
	}
	cmd.Flags().BoolVarP(&ask, "interactive", "i", false, "Prompt before deleting")
	return cmd
}

func deleteSnapshot(ctx context.Context, a *cli.App, c *client.Client, instance, name string) error {
	op, err := c.DeleteInstanceSnapshot(ctx, instance, name)
	return a.Await(ctx, c, op, err)
}

func snapshotListCommand(a *cli.App) *cobra.Command {
	columns := []listing.Column[api.InstanceSnapshot]{
		{Key: 'n', Title: "NAME", Cell: func(s api.InstanceSnapshot) string { return s.Name }},
		{Key: 'T', Title: "TAKEN AT", Cell: func(s api.InstanceSnapshot) string { return a.FormatTime(s.CreatedAt) }},
		{Key: 'E', Title: "EXPIRES AT", Cell: func(s api.InstanceSnapshot) string { return cmp.Or(a.FormatTime(s.ExpiresAt), " ") }},
		{Key: 's', Title: "STATEFUL", Cell: func(s api.InstanceSnapshot) string { return cli.YesNo(s.Stateful) }},
	}
	var flags listing.Flags
	cmd := &cobra.Command{
		Use: "list [<remote>:]<instance>", Aliases: []string{"ls"}, Short: "List the snapshots of an instance",
		Long:    "List the snapshots of an instance, oldest first.\n\n" + listing.ColumnHelp(columns),
		Example: "  incus snapshot list web1",
		Args:    cli.ArgsRange(1, 1), ValidArgsFunction: a.CompleteInstances(0),
		RunE: onSnapshot(a, 0, 0, func(ctx context.Context, c *client.Client, instance string, _ []string) error {
			list, err := listing.New(flags, columns)
			if err != nil {
				return err
			}
			all, err := c.InstanceSnapshots(ctx, instance)
			if err != nil {
				return err
			}
			list.Format.Unsorted = true
			return list.Print(a, all)
		}),
	}
	flags.Register(cmd, "nTEs")
	return cmd
}

func snapshotRenameCommand(a *cli.App) *cobra.Command {
	return &cobra.Command{
		Use: "rename [<remote>:]<instance> <snapshot> <new-name>", Short: "Rename an instance snapshot",
		Example: "  incus snapshot rename web1 snap0 before-upgrade",
		Args:    cli.ArgsRange(2, 3), ValidArgsFunction: completeSnapshot(a),
		RunE: onSnapshot(a, 2, 2, func(ctx context.Context, c *client.Client, instance string, names []string) error {
			op, err := c.RenameInstanceSnapshot(ctx, instance, names[0], names[1])
			return a.Await(ctx, c, op, err)
		}),
	}
}

func snapshotRestoreCommand(a *cli.App) *cobra.Command {
	var put api.InstancePut
	cmd := &cobra.Command{
		Use: "restore [<remote>:]<instance> <snapshot>", Short: "Restore an instance from a snapshot",
		Long: "Restore an instance from a snapshot.\n\n" +
			"The root disk, configuration, devices and profiles return to their state in the snapshot, and so do the\n" +
			"volumes of a snapshot that was created with --with-volumes. A running instance is force-stopped and started\n" +
			"again. Newer snapshots are kept, and so are the current protections, schedules, ACLs and address filters.",
		Example: "  incus snapshot restore web1 snap0\n  incus snapshot restore web1 snap0 --diskonly",
		Args:    cli.ArgsRange(1, 2), ValidArgsFunction: completeSnapshot(a),
	}
	cmd.RunE = onSnapshot(a, 1, 1, func(ctx context.Context, c *client.Client, instance string, names []string) error {
		put.Restore = names[0]
		if !strings.Contains(put.Restore, "/") {
			put.Restore = instance + "/" + put.Restore
		}
		read := make(chan *api.InstanceSnapshot, 1) // during the restore, so that the warnings do not delay it
		go func() {
			snapshot, _, _ := c.InstanceSnapshot(ctx, instance, path.Base(put.Restore)) // a failure only affects the warnings
			read <- snapshot
		}()
		if err := instanceops.Put(ctx, a, c, instance, put, ""); err != nil {
			return err
		}
		attached := instanceops.ReadAttachments(ctx, a, c, cmd.Flags().Arg(0), instance) // the server names those that it has detached
		if snapshot := <-read; snapshot != nil && !put.DiskOnly {
			attached.Remove(snapshot.Volumes)
		}
		attached.WarnNotRestored(path.Base(put.Restore))
		return nil
	})
	cmd.Flags().BoolVar(&put.DiskOnly, "diskonly", false, "Restore only the root disk, and keep the configuration and the volumes")
	cmd.Flags().BoolVar(&put.OverwriteShared, "overwrite", false, "Also restore the attached volumes that other instances write to")
	cmd.Flags().BoolVar(&put.Stateful, "stateful", false, "Also restore the running state (not supported)")
	return cmd
}

func snapshotShowCommand(a *cli.App) *cobra.Command {
	return &cobra.Command{
		Use: "show [<remote>:]<instance> <snapshot>", Short: "Show an instance snapshot as YAML",
		Example: "  incus snapshot show web1 snap0",
		Args:    cli.ArgsRange(1, 2), ValidArgsFunction: completeSnapshot(a),
		RunE: onSnapshot(a, 1, 1, func(ctx context.Context, c *client.Client, instance string, names []string) error {
			snapshot, _, err := c.InstanceSnapshot(ctx, instance, names[0])
			return a.PrintYAML(snapshot, err)
		}),
	}
}
