package profile

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"incusd/api"
	"incusd/cmd/incus/internal/cli"
	"incusd/cmd/incus/internal/instanceops"
)

// These commands change which profiles an instance uses.

// updateProfiles applies change to the profile list of "[remote:]instance" and returns the instance name.
func updateProfiles(ctx context.Context, a *cli.App, arg string, change func(profiles []string, name string) ([]string, error)) (string, error) {
	c, name, err := a.ConnectInstance(arg)
	if err != nil {
		return "", err
	}
	return name, instanceops.Update(ctx, a, c, name, func(put *api.InstancePut) error {
		put.Profiles, err = change(put.Profiles, name)
		return err
	})
}

func addCommand(a *cli.App) *cobra.Command {
	return &cobra.Command{
		Use: "add [<remote>:]<instance> <profile>", Short: "Add a profile to an instance",
		Long: "Add a profile to an instance.\n\n" +
			"If several profiles define the same key or device, the last one takes precedence.",
		Example: "  incus profile add web1 large", Args: cli.ArgsRange(2, 2), ValidArgsFunction: a.CompleteArgs(cli.NamesIn("instances"), cli.NamesIn("profiles")),
		RunE: func(cmd *cobra.Command, args []string) error {
			name, err := updateProfiles(cmd.Context(), a, args[0], func(profiles []string, _ string) ([]string, error) { return append(profiles, args[1]), nil })
			return a.ReportSuccess(err, "Profile %s added to %s", args[1], name)
		},
	}
}

func removeCommand(a *cli.App) *cobra.Command {
	return &cobra.Command{
		Use: "remove [<remote>:]<instance> <profile>", Short: "Remove a profile from an instance",
		Long:    "Remove a profile from an instance.\n\nThe profile itself is kept; delete it with \"incus profile delete\".",
		Example: "  incus profile remove web1 large", Args: cli.ArgsRange(2, 2), ValidArgsFunction: a.CompleteArgs(cli.NamesIn("instances"), cli.NamesIn("profiles")),
		RunE: func(cmd *cobra.Command, args []string) error {
			name, err := updateProfiles(cmd.Context(), a, args[0], func(profiles []string, name string) ([]string, error) {
				if !slices.Contains(profiles, args[1]) {
					return nil, fmt.Errorf("Profile %s isn't currently applied to %s", args[1], name)
				}
				return slices.DeleteFunc(profiles, func(profile string) bool { return profile == args[1] }), nil
			})
			return a.ReportSuccess(err, "Profile %s removed from %s", args[1], name)
		},
	}
}

func assignCommand(a *cli.App) *cobra.Command {
	var none bool
	cmd := &cobra.Command{
		Use: "assign [<remote>:]<instance> <profile>...", Aliases: []string{"apply"}, Short: "Set the profiles of an instance",
		Example: "  incus profile assign web1 default large\n  incus profile assign web1 --no-profiles",
		Args:    cli.ArgsRange(1, -1), ValidArgsFunction: a.CompleteArgs(cli.NamesIn("instances"), cli.NamesIn("profiles")),
		RunE: func(cmd *cobra.Command, args []string) error {
			if none == (len(args) > 1) {
				return api.Errorf(api.BadRequest, "Either profiles or --no-profiles must be given").WithHint("usage: %s", cmd.UseLine())
			}
			// Commas separate profiles, too: default,large
			profiles := strings.FieldsFunc(strings.Join(args[1:], ","), func(r rune) bool { return r == ',' })
			name, err := updateProfiles(cmd.Context(), a, args[0], func([]string, string) ([]string, error) { return profiles, nil })
			switch {
			case err != nil:
				return err
			case len(profiles) == 0:
				a.Infof("All profiles removed from %s", name)
			default:
				a.Infof("Profiles %s applied to %s", strings.Join(profiles, ","), name)
			}
			return nil
		},
	}
	cmd.Flags().BoolVar(&none, "no-profiles", false, "Remove all profiles from the instance")
	return cmd
}
