package cluster

import (
	"context"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"incusd/api"
	"incusd/client"
	"incusd/cmd/incus/internal/cli"
	"incusd/cmd/incus/internal/clusterops"
	"incusd/cmd/incus/internal/listing"
	"incusd/cmd/incus/internal/table"
)

// maintenanceOptions are the flags of evacuate and restore.
type maintenanceOptions struct {
	action, title string
	mode, format  string
	force, dryRun bool
	killAfter     *int
}

func evacuateCommand(a *cli.App) *cobra.Command {
	o := &maintenanceOptions{action: "evacuate", title: "Evacuating cluster member"}
	cmd := o.command(a, "Override cluster.evacuate of all instances: migrate, stop or force-stop")
	cmd.Use, cmd.Aliases = "evacuate [<remote>:]<member>", []string{"evac"}
	cmd.Short = "Evacuate a member for maintenance"
	cmd.Long = "Evacuate a member for maintenance.\n\n" +
		"Its instances move to other members, and running ones restart there. Those that cannot move are stopped\n" +
		"until the member is restored. Its database role moves to another member if one is eligible.\n\n" +
		"The command waits until containers with automatic failover are protected again, and names those that are not.\n\n" +
		"If a move fails or a container does not shut down, the member stays in service.\n" +
		"Repeat the command to continue."
	cmd.Example = "  incus cluster evacuate server2 --dry-run\n  incus cluster evacuate server2\n  incus cluster evacuate server2 --action stop --force"
	cmd.Flags().BoolVar(&o.dryRun, "dry-run", false, "Print the plan with its reasons, and change nothing")
	cmd.Flags().StringVar(&o.format, "format", table.Table, "Output `FORMAT` of --dry-run ("+strings.Join(table.Kinds(), "|")+")")
	cli.MustCompleteFlag(cmd, "format", cobra.FixedCompletions(table.Kinds(), cobra.ShellCompDirectiveNoFileComp))
	return cmd
}

func restoreCommand(a *cli.App) *cobra.Command {
	o := &maintenanceOptions{action: "restore", title: "Restoring cluster member"}
	cmd := o.command(a, "With skip, leave the evacuated instances on their current members")
	cmd.Use = "restore [<remote>:]<member>"
	cmd.Short = "Return an evacuated member to service"
	cmd.Long = "Return an evacuated member to service.\n\n" +
		"The instances that its evacuation stopped start again, and those that it moved return, with a restart.\n" +
		"The command waits until containers with automatic failover are protected again, and names those that are not."
	cmd.Example = "  incus cluster restore server2\n  incus cluster restore server2 --action skip"
	return cmd
}

// command returns the evacuate or restore command without help texts.
func (o *maintenanceOptions) command(a *cli.App, actionHelp string) *cobra.Command {
	cmd := &cobra.Command{
		Args:              cli.ArgsRange(1, 1),
		ValidArgsFunction: a.CompleteMembers(0),
		RunE: func(cmd *cobra.Command, args []string) error {
			if cmd.Flags().Changed("format") && !o.dryRun {
				return cli.Errorf(api.BadRequest, "--format requires --dry-run")
			}
			return clusterops.OnMember(a, func(ctx context.Context, c *client.Client, name string, _ []string) error {
				if o.dryRun {
					return o.printPlan(cmd, a, c, name)
				}
				return o.run(ctx, a, c, name)
			})(cmd, args)
		},
	}
	cli.AddKillAfterFlag(cmd, &o.killAfter)
	cmd.Flags().StringVar(&o.mode, "action", "", actionHelp)
	cmd.Flags().BoolVarP(&o.force, "force", "f", false, "Do not prompt for confirmation")
	return cmd
}

func (o *maintenanceOptions) run(ctx context.Context, a *cli.App, c *client.Client, name string) error {
	if !o.force {
		question := fmt.Sprintf("Are you sure you want to %s cluster member %q? (yes/no) [default=no]: ", o.action, name)
		if yes, err := a.Prompter().YesNo(ctx, question, false); err != nil || !yes {
			return err
		}
	}
	op, err := c.UpdateMemberState(ctx, name, api.ClusterMemberStatePost{Action: o.action, Mode: o.mode, KillAfter: o.killAfter})
	if err != nil {
		return err
	}
	wait := a.WaitBounded
	if op.MayCancel { // it copies or stops instances, which takes any time
		wait = a.Wait
	}
	ended, err := wait(ctx, c, op, o.title)
	if err != nil {
		return err
	}
	printRemarks(a, ended)
	return nil
}

// printRemarks prints the notes of a finished evacuation or restoration.
func printRemarks(a *cli.App, ended *api.Operation) {
	if text, _ := ended.Metadata["remains"].(string); text != "" && !a.Quiet {
		fmt.Fprintln(a.Stderr, text)
	}
}

func (o *maintenanceOptions) printPlan(cmd *cobra.Command, a *cli.App, c *client.Client, name string) error {
	flags := listing.Flags{Format: o.format, Columns: "enatr", Command: cmd}
	return listing.Show(a, flags, planColumns(), func() ([]api.ClusterEvacuationStep, error) {
		return c.EvacuationPlan(cmd.Context(), name, o.mode)
	})
}

func planColumns() []listing.Column[api.ClusterEvacuationStep] {
	return []listing.Column[api.ClusterEvacuationStep]{
		{Key: 'e', Title: "PROJECT", Cell: func(s api.ClusterEvacuationStep) string { return s.Project }},
		{Key: 'n', Title: "INSTANCE", Cell: func(s api.ClusterEvacuationStep) string { return s.Instance }},
		{Key: 'a', Title: "ACTION", Cell: func(s api.ClusterEvacuationStep) string { return s.Action }},
		{Key: 't', Title: "TARGET", Cell: func(s api.ClusterEvacuationStep) string { return s.Target }},
		{Key: 'r', Title: "REASON", Cell: planReason},
	}
}

// planReason adds the loss of network or protection to a reason, and some of the excluded members to the reason for a target. The
// reason for a stop names them already.
func planReason(s api.ClusterEvacuationStep) string {
	const most = 3
	lines := []string{s.Reason}
	if s.Outage != "" {
		lines = append(lines, "network outage: "+s.Outage)
	}
	if s.Unprotected != "" {
		lines = append(lines, "not protected afterwards: "+s.Unprotected)
	}
	if s.Target == "" {
		return strings.Join(lines, "\n")
	}
	for _, e := range s.Excluded[:min(len(s.Excluded), most)] {
		lines = append(lines, fmt.Sprintf("not %s: %s", e.Member, e.Reason))
	}
	if len(s.Excluded) > most {
		lines = append(lines, fmt.Sprintf("%d more members: see --format yaml", len(s.Excluded)-most))
	}
	return strings.Join(lines, "\n")
}
