package storage

import (
	"io"
	"strings"

	"github.com/spf13/cobra"

	"incusd/api"
	"incusd/cmd/incus/internal/backupfile"
	"incusd/cmd/incus/internal/cli"
)

func volumeExportCommand(a *cli.App) *cobra.Command {
	var f backupfile.ExportFlags
	var post api.StorageVolumeBackupsPost
	var target string
	cmd := &cobra.Command{
		Use: "export [<remote>:]<pool> <volume> [<file>]", Short: "Export a storage volume to a backup archive",
		Long: "Export a storage volume to a backup archive.\n\n" +
			"The archive includes the snapshots. The default file is named after the volume; - means stdout.",
		Example: "  incus storage volume export local data\n  incus storage volume export local data data.tar.zst --compression zstd --volume-only",
		Args:    cli.ArgsRange(2, 3), ValidArgsFunction: a.CompleteArgs(poolNames, volumeNames),
		RunE: func(cmd *cobra.Command, args []string) error {
			c, pool, err := a.ConnectTarget(cmd.Context(), args[0], target)
			if err != nil {
				return err
			}
			name := volumeName(args[1])
			if strings.Contains(name, "/") {
				return api.Errorf(api.BadRequest, "Only custom volumes can be exported, and %q is not one", name).WithHint("to export an instance: incus export NAME")
			}
			post.BackupsPost = f.BackupsPost
			return f.Export(a, cli.Arg(args, 2), name, func(w io.Writer) error { return c.ExportStorageVolume(cmd.Context(), pool, name, post, w) })
		},
	}
	f.Register(cmd)
	cmd.Flags().BoolVar(&post.VolumeOnly, "volume-only", false, "Omit the snapshots")
	a.AddTargetFlag(cmd, &target)
	return cmd
}

func volumeImportCommand(a *cli.App) *cobra.Command {
	var kind, target string
	cmd := &cobra.Command{
		Use: "import [<remote>:]<pool> <file> [<name>]", Short: "Import a storage volume from a backup archive",
		Long:    "Import a storage volume from a backup archive.\n\nThe archive may come from Incus; - means stdin.",
		Example: "  incus storage volume import local data.tar.gz\n  incus storage volume import local data.tar.gz restored --target server2",
		Args:    cli.ArgsRange(2, 3), ValidArgsFunction: a.CompleteArgs(poolNames),
		RunE: func(cmd *cobra.Command, args []string) error {
			switch {
			case kind == "iso" || kind == "" && strings.HasSuffix(args[1], ".iso"):
				return api.Errorf(api.NotImplemented, "ISO volumes are not supported").WithHint("they are for virtual machines; this server runs containers only")
			case kind != "" && kind != "backup":
				return api.Errorf(api.BadRequest, "Invalid import type %q", kind).WithHint("use --type backup, or omit it")
			}
			c, pool, err := a.ConnectTarget(cmd.Context(), args[0], target)
			if err != nil {
				return err
			}
			return backupfile.Import(cmd.Context(), a, c, args[1], "Importing custom volume", func(archive io.Reader) (*api.Operation, error) {
				return c.ImportStorageVolume(cmd.Context(), pool, cli.Arg(args, 2), archive)
			})
		},
	}
	cmd.Flags().StringVar(&kind, "type", "", "`TYPE` of the file; only backup is supported")
	a.AddTargetFlag(cmd, &target)
	return cmd
}
