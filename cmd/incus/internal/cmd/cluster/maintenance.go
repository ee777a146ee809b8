package cluster

import (
	"fmt"

	"github.com/spf13/cobra"

	"incusd/api"
	"incusd/cmd/incus/internal/cli"
	"incusd/cmd/incus/internal/clusterops"
)

func evacuateCommand(a *cli.App) *cobra.Command {
	cmd := maintenanceCommand(a, "evacuate", "Evacuating cluster member")
	cmd.Use, cmd.Aliases = "evacuate [<remote>:]<member>", []string{"evac"}
	cmd.Short = "Evacuate a member for maintenance"
	cmd.Long = "Evacuate a member for maintenance.\n\n" +
		"Its database role moves to another member if one is eligible. Its instances are stopped, and start\n" +
		"again when it is restored. Until then it remains a member with the status EVACUATED."
	cmd.Example = "  incus cluster evacuate server2\n  incus cluster evacuate server2 --action force-stop --force"
	return cmd
}

func restoreCommand(a *cli.App) *cobra.Command {
	cmd := maintenanceCommand(a, "restore", "Restoring cluster member")
	cmd.Use = "restore [<remote>:]<member>"
	cmd.Short = "Return an evacuated member to service"
	cmd.Example = "  incus cluster restore server2"
	return cmd
}

// maintenanceCommand returns the evacuate or restore command without help texts.
func maintenanceCommand(a *cli.App, action, title string) *cobra.Command {
	var mode string
	var force bool
	cmd := &cobra.Command{
		Args:              cli.ArgsRange(1, 1),
		ValidArgsFunction: a.CompleteMembers(0),
		RunE: func(cmd *cobra.Command, args []string) error {
			c, name, err := clusterops.ConnectMember(cmd.Context(), a, args[0])
			if err != nil {
				return err
			}
			ctx := cmd.Context()
			if !force {
				question := fmt.Sprintf("Are you sure you want to %s cluster member %q? (yes/no) [default=no]: ", action, name)
				if yes, err := a.Prompter().YesNo(ctx, question, false); err != nil || !yes {
					return err
				}
			}
			op, err := c.UpdateMemberState(ctx, name, api.ClusterMemberStatePost{Action: action, Mode: mode})
			if err != nil {
				return err
			}
			ended, err := a.WaitBounded(ctx, c, op, title)
			if err != nil {
				return err
			}
			if text, _ := ended.Metadata["remains"].(string); text != "" && !a.Quiet {
				fmt.Fprintln(a.Stderr, text)
			}
			return nil
		},
	}
	cmd.Flags().StringVar(&mode, "action", "", "How to evacuate instances: stop or force-stop (migration is not supported)")
	cmd.Flags().BoolVarP(&force, "force", "f", false, "Do not prompt for confirmation")
	return cmd
}
