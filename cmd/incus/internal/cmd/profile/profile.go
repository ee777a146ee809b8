// Package profile implements "incus profile".
package profile

import (
	"context"
	"errors"
	"strconv"

	"github.com/spf13/cobra"

	"incusd/api"
	"incusd/client"
	"incusd/cmd/incus/internal/cli"
	"incusd/cmd/incus/internal/device"
	"incusd/cmd/incus/internal/listing"
	"incusd/cmd/incus/internal/resource"
)

func profileType(a *cli.App) *resource.Type[api.Profile, api.ProfilePut] {
	return &resource.Type[api.Profile, api.ProfilePut]{
		App: a, Path: "profile", Noun: "profile", Argument: "<profile>",
		ExampleName: "web", ExamplePair: "user.owner=jane",
		ExampleYAML: "description: For the web servers\nconfig:\n  user.owner: jane\ndevices:\n" +
			"  eth0:\n    type: nic\n    network: incusbr0\n",
		DeletedFormat: "Profile %s deleted", RenamedFormat: "Profile %s renamed to %s", BlankIfUnset: true,
		Get:      (*client.Client).Profile,
		Put:      (*client.Client).UpdateProfile,
		Delete:   (*client.Client).DeleteProfile,
		Rename:   (*client.Client).RenameProfile,
		Writable: func(p *api.Profile) *api.ProfilePut { return &p.ProfilePut },
		Config:   func(p *api.ProfilePut) *api.ConfigMap { return &p.Config },
		Names:    cli.NamesIn("profiles"),
		KeysOf:   "instance",
	}
}

// NewCommand returns "incus profile".
func NewCommand(a *cli.App) *cobra.Command {
	cmds := profileType(a).CommonCommands()
	for _, cmd := range cmds {
		if cmd.Name() == "delete" {
			cmd.Aliases = []string{"rm"} // "remove" removes a profile from an instance
		}
	}
	return cli.NewGroup("profile", "Manage profiles", append(cmds,
		createCommand(a), listCommand(a), copyCommand(a), device.ProfileOwner(a).Command(),
		addCommand(a), removeCommand(a), assignCommand(a))...)
}

func createCommand(a *cli.App) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "create [<remote>:]<profile>",
		Short: "Create a profile",
		Long: "Create a profile.\n\n" +
			"If stdin is not a terminal, the description, configuration and devices are read from it as YAML.",
		Example:           "  incus profile create web --description \"For the web servers\"\n  incus profile create web < web.yaml",
		Args:              cli.ArgsRange(1, 1),
		ValidArgsFunction: a.CompleteArgs(),
	}
	create := func(ctx context.Context, c *client.Client, name string, put api.ProfilePut, _ []string) error {
		return c.CreateProfile(ctx, api.ProfilesPost{ProfilePut: put, Name: name})
	}
	return profileType(a).CreateCommand(cmd, 0, create)
}

func copyCommand(a *cli.App) *cobra.Command {
	var refresh bool
	var project string
	cmd := profileType(a).Command("copy [<remote>:]<profile> [<remote>:]<new-name>", "Copy a profile", 2, 2,
		func(ctx context.Context, c *client.Client, name string, args []string) error {
			to, newName, err := a.Connect(args[0])
			if err != nil {
				return err
			}
			if project != "" {
				to = to.WithProject(project)
			}
			profile, _, err := c.Profile(ctx, name)
			if err != nil {
				return err
			}
			if refresh {
				err := to.UpdateProfile(ctx, newName, profile.ProfilePut, "")
				if !errors.Is(err, api.NotFound) {
					return err
				}
			}
			err = to.CreateProfile(ctx, api.ProfilesPost{ProfilePut: profile.ProfilePut, Name: newName})
			return a.ReportSuccess(err, "Profile %s created", newName)
		})
	cmd.Aliases = []string{"cp"}
	cmd.Example = "  incus profile copy default web\n  incus profile copy default default --target-project shop --refresh"
	cmd.Flags().BoolVar(&refresh, "refresh", false, "Overwrite the target profile if it exists")
	cmd.Flags().StringVar(&project, "target-project", "", "Copy the profile to the project `NAME`")
	return cmd
}

func profileColumns() []listing.Column[api.Profile] {
	return []listing.Column[api.Profile]{
		{Key: 'e', Title: "PROJECT", Cell: func(p api.Profile) string { return p.Project }},
		{Key: 'n', Title: "NAME", Cell: func(p api.Profile) string { return p.Name }},
		{Key: 'd', Title: "DESCRIPTION", Cell: func(p api.Profile) string { return p.Description }},
		{Key: 'u', Title: "USED BY", Cell: func(p api.Profile) string { return strconv.Itoa(len(p.UsedBy)) }},
	}
}

func listCommand(a *cli.App) *cobra.Command {
	var flags listing.Flags
	cmd := &cobra.Command{
		Use:     "list [<remote>:] [<filter>...]",
		Aliases: []string{"ls"},
		Short:   "List profiles",
		Long:    "List profiles.\n\n" + listing.FilterHelp("description=.*shop.*") + listing.ColumnHelp(profileColumns()),
		Example: "  incus profile list\n  incus profile list web --all-projects -f csv",
		RunE: listing.RunFiltered(a, &flags, profileColumns(), func(ctx context.Context, c *client.Client) ([]api.Profile, error) {
			return c.Profiles(ctx, flags.AllProjects)
		}),
	}
	flags.Register(cmd, "ndu")
	flags.RegisterAllProjects(cmd)
	return cmd
}
