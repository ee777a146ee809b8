package instance

import (
	"io"
	"strings"

	"github.com/spf13/cobra"

	"incusd/api"
	"incusd/client"
	"incusd/cmd/incus/internal/backupfile"
	"incusd/cmd/incus/internal/cli"
	"incusd/cmd/incus/internal/instanceops"
)

func exportCommand(a *cli.App) *cobra.Command {
	var f backupfile.ExportFlags
	var post api.InstanceBackupsPost
	cmd := &cobra.Command{
		Use: "export [<remote>:]<instance> [<file>]", Short: "Export an instance to a backup archive",
		Long: "Export an instance to a backup archive.\n\n" +
			"The archive has the configuration, the root disk and the snapshots, but no attached volumes. The default\n" +
			"file is named after the instance; - means stdout.",
		Example: "  incus export web\n  incus export web - --compression zstd | ssh other incus import -",
		Args:    cli.ArgsRange(1, 2), ValidArgsFunction: a.CompleteInstances(0),
		RunE: func(cmd *cobra.Command, args []string) error {
			c, name, err := a.ConnectInstance(args[0])
			if err != nil {
				return err
			}
			post.BackupsPost = f.BackupsPost
			err = f.Export(a, cli.Arg(args, 1), name, func(w io.Writer) error { return c.ExportInstance(cmd.Context(), name, post, w) })
			if err == nil {
				instanceops.ReadAttachments(cmd.Context(), a, c, args[0], name).WarnNotExported("archive")
			}
			return err
		},
	}
	f.Register(cmd)
	cmd.Flags().BoolVar(&post.InstanceOnly, "instance-only", false, "Omit the snapshots")
	cmd.Flags().BoolVar(&post.RootOnly, "root-only", false, "Omit dependent volumes, which only Incus servers have")
	return cmd
}

func importCommand(a *cli.App) *cobra.Command {
	var o client.ImportOptions
	var target string
	cmd := &cobra.Command{
		Use: "import [<remote>:] <file> [<name>]", Short: "Import an instance from a backup archive",
		Long: "Import an instance from a backup archive.\n\n" +
			"The archive may come from Incus; - means stdin. Its profiles, networks and attached volumes must exist.\n" +
			"The instance is stopped afterwards. An empty value in --config or --device unsets the key, and\n" +
			"--device NAME,type=none removes a device.",
		Example: "  incus import web.tar.gz\n  incus import web.tar.gz web2 --storage fast -d eth0,network=lan -c raw.lxc=",
		Args:    cli.ArgsRange(1, 3),
		RunE: func(cmd *cobra.Command, args []string) error {
			var remote string
			if len(args) == 3 || len(args) == 2 && strings.HasSuffix(args[0], ":") {
				remote, args = strings.TrimSuffix(args[0], ":")+":", args[1:]
			}
			c, _, err := a.ConnectTarget(cmd.Context(), remote, target)
			if err != nil {
				return err
			}
			o.Name = cli.Arg(args, 1)
			return backupfile.Import(cmd.Context(), a, c, args[0], "Importing instance", func(archive io.Reader) (*api.Operation, error) {
				return c.ImportInstance(cmd.Context(), archive, o)
			})
		},
	}
	flags := cmd.Flags()
	flags.StringVarP(&o.Pool, "storage", "s", "", "Storage `POOL` for the root disk")
	flags.StringArrayVarP(&o.Config, "config", "c", nil, "Override a configuration key, as `KEY=VALUE` (repeatable)")
	flags.StringArrayVarP(&o.Devices, "device", "d", nil, "Override a device option, as `DEVICE,KEY=VALUE` (repeatable)")
	a.CompleteConfigFlag(cmd, "instance")
	a.AddTargetFlag(cmd, &target)
	return cmd
}
