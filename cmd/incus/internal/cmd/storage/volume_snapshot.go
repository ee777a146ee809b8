package storage

import (
	"cmp"
	"context"
	"errors"
	"net/url"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"incusd/api"
	"incusd/client"
	"incusd/cmd/incus/internal/cli"
	"incusd/cmd/incus/internal/listing"
)

// volumeSnapshotCommand returns "incus storage volume snapshot".
func volumeSnapshotCommand(a *cli.App) *cobra.Command {
	return cli.NewGroup("snapshot", "Manage snapshots of custom storage volumes",
		snapshotCreateCommand(a), snapshotListCommand(a), snapshotShowCommand(a), snapshotEditCommand(a),
		snapshotRenameCommand(a), snapshotRestoreCommand(a), snapshotDeleteCommand(a))
}

// A volumeRef is a volume, with a client for its member and type.
type volumeRef struct {
	*client.Client
	pool, kind, name string
}

// snapshotCommand returns a command that takes a pool, a volume and between minArgs and maxArgs further arguments.
func snapshotCommand(a *cli.App, verb, rest, short, example string, minArgs, maxArgs int, run func(context.Context, volumeRef, []string) error) *cobra.Command {
	var target string
	snapshotNames := func(ctx context.Context, c *client.Client, args []string) ([]string, error) {
		if minArgs == 0 {
			return nil, nil
		}
		kind, name := splitVolumeType(args[1])
		return c.Names(ctx, "storage-pools", args[0], "volumes", kind, name, "snapshots")
	}
	cmd := &cobra.Command{
		Use: verb + " [<remote>:]<pool> <volume>" + rest, Short: short, Example: "  incus storage volume snapshot " + verb + " local data" + example,
		Args: cli.ArgsRange(2+minArgs, 2+maxArgs), ValidArgsFunction: a.CompleteArgs(poolNames, volumeNames, snapshotNames),
		RunE: func(cmd *cobra.Command, args []string) error {
			c, pool, err := a.ConnectTarget(cmd.Context(), args[0], target)
			if err != nil {
				return err
			}
			kind, name := splitVolumeType(args[1])
			return run(cmd.Context(), volumeRef{c.WithVolumeType(kind), pool, kind, name}, args[2:])
		},
	}
	a.AddTargetFlag(cmd, &target)
	return cmd
}

func (v volumeRef) deleteSnapshot(ctx context.Context, a *cli.App, name string) error {
	op, err := v.DeleteStorageVolumeSnapshot(ctx, v.pool, v.name, name)
	return a.Await(ctx, v.Client, op, err)
}

// snapshotFlags are the flags of "incus storage volume snapshot create".
type snapshotFlags struct {
	expiry      cli.ExpiryFlags
	description string
	reuse       bool
}

func snapshotCreateCommand(a *cli.App) *cobra.Command {
	var f snapshotFlags
	cmd := snapshotCommand(a, "create", " [<snapshot>]", "Create a snapshot of a custom volume", " before-upgrade --expiry 1w", 0, 1,
		func(ctx context.Context, v volumeRef, args []string) error {
			return f.create(ctx, a, v, cli.Arg(args, 0))
		})
	cmd.Aliases = []string{"add"}
	cmd.Long = cmd.Short + ".\n\nWithout a name, the volume's snapshots.pattern provides one. If stdin is not a terminal, expires_at\n" +
		"and description are read from it as YAML."
	cmd.Flags().BoolVar(&f.reuse, "reuse", false, "Replace a snapshot of that name")
	cmd.Flags().StringVar(&f.description, "description", "", "Set the description to `TEXT` instead of the volume's")
	f.expiry.Register(cmd)
	return cmd
}

func (f snapshotFlags) create(ctx context.Context, a *cli.App, v volumeRef, name string) error {
	put, err := cli.ReadObject[api.StorageVolumeSnapshotPut](a)
	if err != nil {
		return err
	}
	expiresAt, err := f.expiry.ExpiresAt(a)
	if err != nil {
		return err
	}
	if f.reuse && name != "" {
		if err := v.deleteSnapshot(ctx, a, name); err != nil && !errors.Is(err, api.NotFound) {
			return err
		}
	}
	op, err := v.CreateStorageVolumeSnapshot(ctx, v.pool, v.name, api.StorageVolumeSnapshotsPost{Name: name, ExpiresAt: cmp.Or(expiresAt, put.ExpiresAt)})
	if err == nil {
		op, err = a.Wait(ctx, v.Client, op, "")
	}
	if err != nil {
		return err
	}
	if name == "" {
		name = createdName(op)
		a.Infof("Volume snapshot name is: %s", name)
	}
	if description := cmp.Or(f.description, put.Description); description != "" {
		snap, etag, err := v.StorageVolumeSnapshot(ctx, v.pool, v.name, name)
		if err != nil {
			return err
		}
		snap.Description = description
		return v.UpdateStorageVolumeSnapshot(ctx, v.pool, v.name, name, snap.StorageVolumeSnapshotPut, etag)
	}
	return nil
}

// createdName returns the name of the snapshot that an operation has created. Incus has it only in the resources.
func createdName(op *api.Operation) string {
	if name, ok := op.Metadata["name"].(string); ok {
		return name
	}
	for _, resource := range op.Resources["storage_volume_snapshots"] {
		if u, err := url.Parse(resource); err == nil {
			return path.Base(u.Path)
		}
	}
	return ""
}

func formatExpiry(a *cli.App, t *time.Time) string {
	if t == nil || t.IsZero() {
		return ""
	}
	return a.FormatTime(*t)
}

// A listedSnapshot is a snapshot with the project and the member of its volume, which only --all-projects sets.
type listedSnapshot struct {
	api.StorageVolumeSnapshot `yaml:",inline"`
	Project                   string `json:"project,omitempty" yaml:"project,omitempty"`
	Location                  string `json:"location,omitempty" yaml:"location,omitempty"`
}

func snapshotListCommand(a *cli.App) *cobra.Command {
	var flags listing.Flags
	columns := []listing.Column[listedSnapshot]{
		{Key: 'n', Title: "NAME", Cell: func(s listedSnapshot) string { return path.Base(s.Name) }},
		{Key: 'd', Title: "DESCRIPTION", Cell: func(s listedSnapshot) string { return s.Description }},
		{Key: 'T', Title: "TAKEN AT", Cell: func(s listedSnapshot) string { return a.FormatTime(s.CreatedAt) }},
		{Key: 'E', Title: "EXPIRES AT", Cell: func(s listedSnapshot) string { return formatExpiry(a, s.ExpiresAt) }},
		{Key: 'e', Title: "PROJECT", Cell: func(s listedSnapshot) string { return s.Project }},
		{Key: 'L', Title: "LOCATION", Cell: func(s listedSnapshot) string { return s.Location }},
	}
	cmd := snapshotCommand(a, "list", "", "List the snapshots of a custom volume", "", 0, 0, func(ctx context.Context, v volumeRef, _ []string) error {
		return listing.Show(a, flags.WithProject(flags.Command), columns, func() ([]listedSnapshot, error) {
			if flags.AllProjects {
				return v.snapshotsOfAllProjects(ctx, a)
			}
			return v.appendSnapshots(ctx, []listedSnapshot{}, "", "")
		})
	})
	cmd.Aliases = []string{"ls"}
	cmd.Long = cmd.Short + ".\n\n--all-projects lists those of every volume of that name, and fills the columns e and L.\n\n" + listing.ColumnHelp(columns)
	flags.Register(cmd, "nTE")
	flags.RegisterAllProjects(cmd)
	return cmd
}

func (v volumeRef) appendSnapshots(ctx context.Context, all []listedSnapshot, project, location string) ([]listedSnapshot, error) {
	snapshots, err := v.StorageVolumeSnapshots(ctx, v.pool, v.name)
	for _, snapshot := range snapshots {
		all = append(all, listedSnapshot{snapshot, project, location})
	}
	return all, err
}

// snapshotsOfAllProjects lists the snapshots of all volumes with the type and the name of v.
func (v volumeRef) snapshotsOfAllProjects(ctx context.Context, a *cli.App) ([]listedSnapshot, error) {
	volumes, err := v.AllStorageVolumes(ctx, v.pool, true)
	if err != nil {
		return nil, err
	}
	volumes = slices.DeleteFunc(volumes, func(other api.StorageVolume) bool { return other.Type != v.kind || other.Name != v.name })
	if len(volumes) == 0 {
		return nil, api.Errorf(api.NotFound, "Storage pool volume not found").WithHint("see incus storage volume list %s --all-projects", v.pool)
	}
	all := []listedSnapshot{}
	for _, volume := range volumes {
		one := v
		one.Client = onMember(v.WithProject(volume.Project), volume.Location)
		all, err = one.appendSnapshots(ctx, all, volume.Project, volume.Location)
		if errors.Is(err, api.NotAuthorized) { // a restricted client also sees the volumes that its projects share
			a.Warnf("omitting the volume of project %q; list its snapshots through a project that shares it", volume.Project)
		} else if err != nil {
			return nil, err
		}
	}
	return all, nil
}

func snapshotShowCommand(a *cli.App) *cobra.Command {
	return snapshotCommand(a, "show", " <snapshot>", "Show a snapshot of a custom volume as YAML", " snap0", 1, 1,
		func(ctx context.Context, v volumeRef, args []string) error { return v.showSnapshot(ctx, a, args[0]) })
}

func (v volumeRef) showSnapshot(ctx context.Context, a *cli.App, name string) error {
	snap, _, err := v.StorageVolumeSnapshot(ctx, v.pool, v.name, name)
	return a.PrintYAML(snap, err)
}

func snapshotEditCommand(a *cli.App) *cobra.Command {
	cmd := snapshotCommand(a, "edit", " <snapshot>", "Edit the description and expiry of a volume snapshot as YAML", " snap0", 1, 1,
		func(ctx context.Context, v volumeRef, args []string) error { return v.editSnapshot(ctx, a, args[0]) })
	cmd.Long = cmd.Short + ".\n\nIf stdin is not a terminal, the YAML is read from it."
	return cmd
}

func (v volumeRef) editSnapshot(ctx context.Context, a *cli.App, name string) error {
	snap, etag, err := v.StorageVolumeSnapshot(ctx, v.pool, v.name, name)
	if err != nil {
		return err
	}
	if !a.StdinIsTerminal { // accept the output of "show", which is not based on the version just read
		return cli.EditObject(ctx, a, *snap, "", func(changed api.StorageVolumeSnapshot) error {
			return v.UpdateStorageVolumeSnapshot(ctx, v.pool, v.name, name, changed.StorageVolumeSnapshotPut, "")
		})
	}
	const help = "### Editable fields of the snapshot in YAML. Without expires_at, it never expires.\n### Lines that begin with # are ignored.\n"
	return cli.EditObject(ctx, a, snap.StorageVolumeSnapshotPut, help, func(put api.StorageVolumeSnapshotPut) error {
		return v.UpdateStorageVolumeSnapshot(ctx, v.pool, v.name, name, put, etag)
	})
}

func snapshotRenameCommand(a *cli.App) *cobra.Command {
	return snapshotCommand(a, "rename", " <snapshot> <new-name>", "Rename a snapshot of a custom volume", " snap0 before-upgrade", 2, 2,
		func(ctx context.Context, v volumeRef, args []string) error {
			op, err := v.RenameStorageVolumeSnapshot(ctx, v.pool, v.name, args[0], args[1])
			err = a.Await(ctx, v.Client, op, err)
			if err == nil {
				a.Infof("Renamed storage volume snapshot from %q to %q", args[0], args[1])
			}
			return err
		})
}

func snapshotRestoreCommand(a *cli.App) *cobra.Command {
	cmd := snapshotCommand(a, "restore", " <snapshot>", "Restore a custom volume from a snapshot", " snap0", 1, 1,
		func(ctx context.Context, v volumeRef, args []string) error {
			return v.RestoreStorageVolume(ctx, v.pool, v.name, args[0])
		})
	cmd.Long = cmd.Short + ".\n\nThe current content is lost. The configuration and all snapshots are kept. No running instance may\nuse the volume."
	return cmd
}

func snapshotDeleteCommand(a *cli.App) *cobra.Command {
	cmd := snapshotCommand(a, "delete", " <snapshot>", "Delete a snapshot of a custom volume", " snap0", 1, 1,
		func(ctx context.Context, v volumeRef, args []string) error {
			err := v.deleteSnapshot(ctx, a, args[0])
			return a.ReportSuccess(err, "Storage volume snapshot %s deleted from %s", args[0], v.name)
		})
	cmd.Aliases = []string{"rm", "remove"}
	return cmd
}

// withSnapshotArg makes a volume command call run instead if its volume argument is VOLUME/SNAPSHOT.
func withSnapshotArg(a *cli.App, cmd *cobra.Command, run func(volumeRef, context.Context, *cli.App, string) error) *cobra.Command {
	forVolume := cmd.RunE
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		kind, name := splitVolumeType(args[1])
		volume, snapshot, found := strings.Cut(name, "/")
		if !found {
			return forVolume(cmd, args)
		}
		c, pool, err := a.ConnectTarget(cmd.Context(), args[0], cmd.Flag("target").Value.String())
		if err != nil {
			return err
		}
		return run(volumeRef{c.WithVolumeType(kind), pool, kind, volume}, cmd.Context(), a, snapshot)
	}
	return cmd
}
