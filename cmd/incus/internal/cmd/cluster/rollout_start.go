package cluster

import (
	"context"
	"fmt"
	"io"
	"os"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"incusd/api"
	"incusd/client"
	"incusd/cmd/incus/internal/cli"
	"incusd/cmd/incus/internal/table"
	"incusd/internal/shared/textfmt"
)

// rolloutOptions are the flags of reboot and upgrade.
type rolloutOptions struct {
	post          api.RolloutPost
	force, dryRun bool
	format        string
}

const rolloutHelp = "The command prints the plan, asks for confirmation, and follows the progress. The cluster continues if the\n" +
	"command ends; see incus cluster rollout. It pauses at the first harm, and the command then exits with 1."

func rebootCommand(a *cli.App) *cobra.Command {
	o := &rolloutOptions{post: api.RolloutPost{Action: api.RolloutReboot}}
	cmd := &cobra.Command{
		Use:   "reboot [<remote>:] [<member>|@<group>...]",
		Short: "Reboot members one at a time",
		Long: "Reboot members one at a time.\n\n" +
			"Each member is evacuated, rebooted and restored. The next one follows when all members and containers\n" +
			"are as healthy as before.\n\n" + rolloutHelp,
		Example: "  incus cluster reboot --dry-run\n  incus cluster reboot --if-needed\n  incus cluster reboot server2 @rack1",
		ValidArgsFunction: func(cmd *cobra.Command, args []string, toComplete string) ([]string, cobra.ShellCompDirective) {
			return a.CompleteMembers(len(args))(cmd, args, toComplete)
		},
		RunE: func(cmd *cobra.Command, args []string) error {
			c, members, err := o.connect(cmd, a, args)
			if err != nil {
				return err
			}
			o.post.Members = members
			_, err = o.run(cmd.Context(), a, c)
			return err
		},
	}
	cmd.Flags().BoolVar(&o.post.IfNeeded, "if-needed", false, "Reboot only the members whose hosts report a pending reboot")
	cli.AddKillAfterFlag(cmd, &o.post.KillAfter)
	o.register(cmd)
	return cmd
}

func upgradeCommand(a *cli.App) *cobra.Command {
	o := &rolloutOptions{post: api.RolloutPost{Action: api.RolloutUpgrade}}
	cmd := &cobra.Command{
		Use:   "upgrade [<remote>:] <package>...",
		Short: "Install a package of incusd on all members, one at a time",
		Long: "Install a package of incusd on all members, one at a time.\n\n" +
			"Give one Debian package for each architecture. Containers keep running. The store keeps its format until\n" +
			"all members work, so until then the same command with the former package downgrades the cluster.\n\n" + rolloutHelp,
		Example:           "  incus cluster upgrade incusd_0.6.0_amd64.deb\n  incus cluster upgrade incusd_0.6.0_*.deb --hold",
		Args:              cli.ArgsRange(1, -1),
		ValidArgsFunction: cobra.FixedCompletions([]string{"deb"}, cobra.ShellCompDirectiveFilterFileExt),
		RunE: func(cmd *cobra.Command, args []string) error {
			c, files, err := o.connect(cmd, a, args)
			if err != nil {
				return err
			}
			return o.upgrade(cmd.Context(), a, c, files)
		},
	}
	cmd.Flags().BoolVar(&o.post.Hold, "hold", false, "Keep the store format, and so the way back, until incus cluster rollout finish")
	o.register(cmd)
	return cmd
}

func (o *rolloutOptions) register(cmd *cobra.Command) {
	flags := cmd.Flags()
	flags.BoolVar(&o.dryRun, "dry-run", false, "Print the plan, and change nothing")
	flags.BoolVarP(&o.force, "force", "f", false, "Do not prompt for confirmation")
	flags.BoolVar(&o.post.AllowOutage, "allow-outage", false,
		"Accept that instances stop or lose their network, or that the only voter goes down")
	flags.StringVar(&o.post.Settle, "settle", "30s", "How long the cluster must be healthy before each member, as a `DURATION`")
	flags.StringVar(&o.post.Timeout, "timeout", "30m", "Pause if a step makes no progress for this `DURATION`")
	addIgnoreFlag(cmd, &o.post.Ignore)
	addReportFormat(cmd, &o.format, "", "Output `FORMAT` of --dry-run")
}

func addIgnoreFlag(cmd *cobra.Command, codes *[]string) {
	cmd.Flags().StringSliceVar(codes, "ignore", nil, "Continue despite the doctor's finding with this `CODE` (repeatable)")
}

// connect checks the flags, and returns the client and the arguments after the remote.
func (o *rolloutOptions) connect(cmd *cobra.Command, a *cli.App, args []string) (*client.Client, []string, error) {
	if cmd.Flags().Changed("format") && !o.dryRun {
		return nil, nil, cli.Errorf(api.BadRequest, "--format requires --dry-run")
	}
	if err := checkReportFormat(o.format); err != nil {
		return nil, nil, err
	}
	return a.ConnectLeading(args)
}

// upgrade uploads the packages and runs the rollout. It deletes the uploads if the rollout does not start.
func (o *rolloutOptions) upgrade(ctx context.Context, a *cli.App, c *client.Client, files []string) (err error) {
	started := false
	defer func() {
		if !started {
			deleteUploads(ctx, c, o.post.Packages)
		}
	}()
	for _, path := range files {
		stored, err := uploadPackage(ctx, a, c, path)
		if err != nil {
			return err
		}
		o.post.Packages = append(o.post.Packages, stored.ID)
	}
	started, err = o.run(ctx, a, c)
	return err
}

func uploadPackage(ctx context.Context, a *cli.App, c *client.Client, path string) (*api.RolloutPackage, error) {
	file, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer file.Close()
	info, err := file.Stat()
	if err != nil {
		return nil, err
	}
	if info.IsDir() {
		return nil, cli.Errorf(api.BadRequest, "%s is a directory", path).WithHint("give the .deb files in it")
	}
	progress := a.NewTransfer("Uploading "+path, info.Size())
	defer progress.Clear()
	stored, err := c.UploadRolloutPackage(ctx, io.TeeReader(file, progress))
	if err != nil {
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	return stored, nil
}

func deleteUploads(ctx context.Context, c *client.Client, ids []string) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), 5*time.Second)
	defer cancel()
	for _, id := range ids {
		_ = c.DeleteRolloutPackage(ctx, id) // otherwise the server deletes it after an hour
	}
}

// run prints the plan, and starts and follows the rollout unless the plan or the user forbids that.
func (o *rolloutOptions) run(ctx context.Context, a *cli.App, c *client.Client) (started bool, err error) {
	plan, err := c.PlanRollout(ctx, o.post)
	if err != nil {
		return false, err
	}
	if o.format != table.Table {
		err = table.Write(a.Stdout, table.Format{Kind: o.format}, nil, nil, plan)
	} else if o.dryRun || !o.force || !a.Quiet {
		printRolloutPlan(a.Stdout, plan, o.dryRun)
	}
	if err != nil || len(plan.Members) == 0 {
		return false, err
	}
	if err := plan.Refusal(o.post.AllowOutage || o.dryRun); err != nil {
		return false, err
	}
	if o.dryRun {
		if len(plan.Outages) > 0 && !o.post.AllowOutage {
			a.Noticef("This plan has outages, so it needs --allow-outage:\n - %s", strings.Join(plan.Outages, "\n - "))
		}
		return false, nil
	}
	question := fmt.Sprintf("%s %s? (yes/no) [default=no]: ", actionTitles[plan.Action], textfmt.Count(len(plan.Members), "member"))
	if err := a.ConfirmUnless(ctx, o.force, question); err != nil {
		return false, err
	}
	if plan.Action == api.RolloutReboot { // a member that the plan has not shown must not be rebooted
		o.post.Members = cli.NamesOf(plan.Members, func(m api.RolloutPlanMember) string { return m.Name })
	}
	rollout, err := c.StartRollout(ctx, o.post)
	if err != nil {
		return false, err
	}
	if rollout.Backup != "" {
		a.Infof("Backed up the cluster state to %s", rollout.Backup)
	}
	return true, followRollout(ctx, a, c, rollout)
}
