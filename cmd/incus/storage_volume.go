package main

import (
	"context"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"incusd/api"
	"incusd/client"
)

// volumeNoun is the noun for custom volumes. Their pool is a separate argument.
type volumeNoun = noun[api.StorageVolume, api.StorageVolumePut]

// volumes returns the noun for the custom volumes on a pool. *pool is set when a command runs.
func (a *app) volumes(pool *string) *volumeNoun {
	return &volumeNoun{
		app: a, path: "storage volume", words: "storage volume", argument: "<pool> <volume>", placed: true,
		example: "local backups", pair: "size=10GiB",
		sample:  "description: Last week's backups\nconfig:\n  size: 10GiB\n",
		deleted: "Storage volume %s deleted", renamed: "Renamed storage volume from %q to %q",
		get: func(c *client.Client, ctx context.Context, name string) (*api.StorageVolume, string, error) {
			return c.StorageVolume(ctx, *pool, name)
		},
		put: func(c *client.Client, ctx context.Context, name string, put api.StorageVolumePut, etag string) error {
			return c.UpdateStorageVolume(ctx, *pool, name, put, etag)
		},
		delete: func(c *client.Client, ctx context.Context, name string) error {
			return c.DeleteStorageVolume(ctx, *pool, name)
		},
		rename: func(c *client.Client, ctx context.Context, name, to string) error {
			return c.RenameStorageVolume(ctx, *pool, name, to)
		},
		part:   func(v *api.StorageVolume) *api.StorageVolumePut { return &v.StorageVolumePut },
		config: func(v *api.StorageVolumePut) *api.ConfigMap { return &v.Config },
		names: func(ctx context.Context, c *client.Client, _ []string) ([]string, error) {
			return volumeNames(ctx, c, []string{*pool})
		},
	}
}

// volumeNames returns the names of the custom volumes on the pool that is the first argument. Several members may have a
// volume of the same name.
func volumeNames(ctx context.Context, c *client.Client, args []string) ([]string, error) {
	names, err := c.Names(ctx, "storage-pools", args[0], "volumes", api.VolumeCustom)
	slices.Sort(names)
	return slices.Compact(names), err
}

// volumeCommand has the commands on custom volumes.
func (a *app) volumeCommand() *cobra.Command {
	profiles, instances := a.profileDevices(), a.instanceDevices()
	return parent("volume", "Manage custom storage volumes",
		a.volumeAttachCommand(profiles), a.volumeDetachCommand(profiles), a.volumeAttachCommand(instances), a.volumeDetachCommand(instances),
		a.volumeCreateCommand(), a.volumeListCommand(), a.onVolume(volumeInfoCommand),
		a.onVolume((*volumeNoun).showCommand), a.onVolume((*volumeNoun).getCommand),
		a.onVolume((*volumeNoun).setCommand), a.onVolume((*volumeNoun).unsetCommand),
		a.onVolume((*volumeNoun).editCommand), a.onVolume(volumeDeleteCommand),
		a.onVolume(volumeRenameCommand), a.volumeMoveCommand())
}

// onVolume changes a command of the noun so that it has the pool as an argument before the volume's name.
func (a *app) onVolume(command func(*volumeNoun) *cobra.Command) *cobra.Command {
	pool := new(string)
	cmd := command(a.volumes(pool))
	check, run, words := cmd.Args, cmd.RunE, cmd.ValidArgsFunction
	cmd.Args = func(cmd *cobra.Command, args []string) error {
		if len(args) < 2 {
			return argCount(2, -1)(cmd, args)
		}
		if kind, name, _ := strings.Cut(args[1], "/"); slices.Contains([]string{"container", "virtual-machine", "image"}, kind) {
			return api.Errorf(api.NotImplemented, "This version has commands for custom volumes only, and not for %s/%s", kind, name).
				WithHint("an instance has its root disk in its devices: incus config show %s --expanded", name)
		}
		return check(cmd, args[1:])
	}
	// shift removes the pool from args. If the pool had a remote, the next argument gets that remote.
	shift := func(args []string) []string {
		remote, name, found := strings.Cut(args[0], ":")
		if found {
			remote += ":"
		} else {
			remote, name = "", args[0]
		}
		*pool = name
		if len(args) == 1 {
			return nil
		}
		return append([]string{remote + volumeName(args[1])}, args[2:]...)
	}
	cmd.RunE = func(cmd *cobra.Command, args []string) error { return run(cmd, shift(args)) }
	cmd.ValidArgsFunction = func(cmd *cobra.Command, args []string, start string) ([]string, cobra.ShellCompDirective) {
		if len(args) == 0 {
			return a.completeArgs(poolNames)(cmd, args, start)
		}
		return words(cmd, shift(args), start)
	}
	return cmd
}

// volumeDeleteCommand takes several volumes. The first has the remote of the pool already, and the others get it, too.
func volumeDeleteCommand(n *volumeNoun) *cobra.Command {
	cmd := n.deleteCommand()
	run := cmd.RunE
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		remote, _, found := strings.Cut(args[0], ":")
		for i := 1; i < len(args); i++ {
			if args[i] = volumeName(args[i]); found {
				args[i] = remote + ":" + args[i]
			}
		}
		return run(cmd, args)
	}
	return cmd
}

func volumeRenameCommand(n *volumeNoun) *cobra.Command {
	cmd := n.renameCommand()
	cmd.Aliases = nil // mv is move
	run := cmd.RunE
	cmd.RunE = func(cmd *cobra.Command, args []string) error { return run(cmd, []string{args[0], volumeName(args[1])}) }
	return cmd
}

// volumeName removes the type "custom" from the argument, because there is no other type.
func volumeName(arg string) string { return strings.TrimPrefix(arg, api.VolumeCustom+"/") }

func (a *app) volumeCreateCommand() *cobra.Command {
	var target, description, kind string
	cmd := &cobra.Command{
		Use: "create [<remote>:]<pool> <volume> [<key>=<value>...]", Aliases: []string{"add"},
		Short: "Create a custom storage volume",
		Long: "Create a custom storage volume.\n\nIt lies on the member that answers, or on the one that --target names.\n\n" +
			"When stdin is no terminal, description and configuration are read from there as YAML.",
		Example: "  incus storage volume create local backups size=10GiB\n" +
			"  incus storage volume create local disk1 size=10GiB --type block --target server2",
		Args:              argCount(2, -1),
		ValidArgsFunction: a.completeArgs(poolNames),
		RunE: func(cmd *cobra.Command, args []string) error {
			c, pool, err := a.server(args[0])
			if err != nil {
				return err
			}
			put, err := a.volumes(nil).fresh(args[2:], description)
			if err != nil {
				return err
			}
			if c, err = aim(cmd.Context(), c, target); err != nil {
				return err
			}
			name := volumeName(args[1])
			err = c.CreateStorageVolume(cmd.Context(), pool, api.StorageVolumesPost{StorageVolumePut: put, Name: name, Type: api.VolumeCustom, ContentType: kind})
			if err != nil {
				return err
			}
			a.say("Storage volume %s created", name)
			return nil
		},
	}
	a.volumes(nil).describe(cmd, &description)
	cmd.Flags().StringVarP(&kind, "type", "t", api.VolumeFilesystem, "Content `TYPE`: filesystem or block")
	mustComplete(cmd, "type", cobra.FixedCompletions([]string{api.VolumeFilesystem, api.VolumeBlock}, cobra.ShellCompDirectiveNoFileComp))
	a.targetFlag(cmd, &target)
	return cmd
}

func (s volumeSpace) columns() []column[api.StorageVolume] {
	return []column[api.StorageVolume]{
		{'e', "PROJECT", func(v api.StorageVolume) string { return v.Project }},
		{'t', "TYPE", func(v api.StorageVolume) string { return v.Type }},
		{'n', "NAME", func(v api.StorageVolume) string { return v.Name }},
		{'d', "DESCRIPTION", func(v api.StorageVolume) string { return v.Description }},
		{'c', "CONTENT-TYPE", func(v api.StorageVolume) string { return v.ContentType }},
		{'u', "USED BY", func(v api.StorageVolume) string { return strconv.Itoa(len(v.UsedBy)) }},
		{'U', "USAGE", func(v api.StorageVolume) string { return s[placeOf(v)] }},
		{'L', "LOCATION", func(v api.StorageVolume) string { return v.Location }},
	}
}

func (a *app) volumeListCommand() *cobra.Command {
	var flags listFlags
	var target string
	cmd := &cobra.Command{
		Use:     "list [<remote>:]<pool> [<filter>...]",
		Aliases: []string{"ls"},
		Short:   "List the custom volumes on a storage pool",
		Long: "List the custom volumes on a storage pool: those of all members, or with --target of one.\n\n" +
			filterHelp("content_type=block") + columnHelp(volumeSpace{}.columns()),
		Example: "  incus storage volume list local\n  incus storage volume list local backup --all-projects -f csv\n" +
			"  incus storage volume list local --target server1",
		Args:              argCount(1, -1),
		ValidArgsFunction: a.completeArgs(poolNames),
		RunE: func(cmd *cobra.Command, args []string) error {
			space := volumeSpace{}
			list, err := newListing(flags.withProject(cmd), space.columns())
			if err != nil {
				return err
			}
			c, pool, err := a.server(args[0])
			if err != nil {
				return err
			}
			if c, err = aim(cmd.Context(), c, target); err != nil {
				return err
			}
			if err := list.dropLocation(cmd, c); err != nil {
				return err
			}
			volumes, err := fetchSome(cmd.Context(), a, c, args[1:], func(ctx context.Context, c *client.Client) ([]api.StorageVolume, error) {
				return c.StorageVolumes(ctx, pool, flags.allProjects)
			})
			if err != nil {
				return err
			}
			if list.shows([]column[api.StorageVolume]{{key: 'U'}}) {
				if err := space.fetch(cmd.Context(), c, pool, volumes); err != nil {
					return err
				}
			}
			return list.print(a, volumes)
		},
	}
	flags.add(cmd, "tndcuL")
	flags.addProjects(cmd)
	a.targetFlag(cmd, &target)
	return cmd
}
