package storage

import (
	"strings"

	"github.com/spf13/cobra"

	"incusd/api"
	"incusd/cmd/incus/internal/cli"
)

// volumeMoveCommand renames a volume within its pool. It also accepts the arguments of rename.
func volumeMoveCommand(a *cli.App) *cobra.Command {
	rename := withPoolArg(a, volumeRenameCommand)
	var member, project string
	cmd := &cobra.Command{
		Use: "move [<remote>:]<pool>/<volume> [<remote>:]<pool>/<new-name>", Aliases: []string{"mv"}, Short: "Rename a storage volume",
		Long:    "Rename a storage volume.\n\nMoving a volume to another pool, member or project is not supported.",
		Example: "  incus storage volume move local/backups local/old",
		Args:    cli.ArgsRange(2, 3),
		RunE: func(cmd *cobra.Command, args []string) error {
			if len(args) == 3 {
				return rename.RunE(cmd, args)
			}
			from, volume, err := parseVolumePath(a, args[0])
			if err != nil {
				return err
			}
			to, name, err := parseVolumePath(a, args[1])
			if err != nil {
				return err
			}
			if from != to || member != "" || project != "" {
				return api.Errorf(api.NotImplemented, "This version does not move volumes to other pools, members or projects").
					WithHint("copy it with incus storage volume copy, and delete the original")
			}
			return rename.RunE(cmd, []string{from, volume, name})
		},
	}
	cmd.Flags().AddFlagSet(rename.Flags())
	for name, value := range map[string]*string{"destination-target": &member, "target-project": &project, "mode": new(string)} {
		cmd.Flags().StringVar(value, name, "", "")
		cmd.Flag(name).Hidden = true // only for migrations, which are unsupported
	}
	return cmd
}

// parseVolumePath splits "[remote:]pool/volume" into "remote:pool" and the volume.
func parseVolumePath(a *cli.App, arg string) (pool, volume string, err error) {
	remote, path, err := a.ParseRemote(arg)
	if err != nil {
		return "", "", err
	}
	pool, volume, found := strings.Cut(path, "/")
	if !found || pool == "" || volume == "" {
		return "", "", api.Errorf(api.BadRequest, "Invalid volume %q", arg).WithHint("name the pool, too: POOL/VOLUME")
	}
	return remote + ":" + pool, volume, nil
}
