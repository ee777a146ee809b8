package cluster

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"incusd/api"
	"incusd/client"
	"incusd/cmd/incus/internal/cli"
	"incusd/cmd/incus/internal/clusterops"
	"incusd/cmd/incus/internal/table"
	"incusd/internal/shared/textfmt"
)

func rolloutCommand(a *cli.App) *cobra.Command {
	var ignore []string
	resume := controlCommand(a, api.RolloutResume, "Resume a paused rollout",
		"A step that has failed is attempted again. The command does not wait; incus cluster rollout wait does.", &ignore)
	addIgnoreFlag(resume, &ignore)
	return cli.NewGroup("rollout", "Follow and control a rolling reboot or upgrade",
		showRolloutCommand(a), waitRolloutCommand(a),
		controlCommand(a, api.RolloutPause, "Pause the rollout", "A step that has begun continues, and no other one begins.", nil),
		resume, skipCommand(a),
		controlCommand(a, api.RolloutCancel, "Cancel the rollout",
			"An evacuation is interrupted, and a reboot or an installation that has begun is awaited. The member is then\n"+
				"restored if it is online and the rollout has evacuated it. Repeat the command to stop waiting for the member.", nil),
		controlCommand(a, api.RolloutFinish, "Release the store format after an upgrade",
			"The store takes the new format once all members support it. A downgrade then needs a restore.", nil))
}

func showRolloutCommand(a *cli.App) *cobra.Command {
	var format string
	cmd := &cobra.Command{
		Use:     "show [<remote>:]",
		Short:   "Show the rollout in progress, or the last one",
		Example: "  incus cluster rollout show\n  incus cluster rollout show --format json",
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := checkReportFormat(format); err != nil {
				return err
			}
			_, rollout, err := getRollout(cmd.Context(), a, args)
			if err != nil {
				return err
			}
			if format != table.Table {
				return table.Write(a.Stdout, table.Format{Kind: format}, nil, nil, rollout)
			}
			printRollout(a, rollout)
			return nil
		},
	}
	addReportFormat(cmd, &format, "f", "Output `FORMAT`")
	return cmd
}

func getRollout(ctx context.Context, a *cli.App, args []string) (*client.Client, *api.Rollout, error) {
	c, err := a.ConnectOnly(args)
	if err != nil {
		return nil, nil, err
	}
	rollout, err := c.Rollout(ctx)
	return c, rollout, err
}

func waitRolloutCommand(a *cli.App) *cobra.Command {
	return &cobra.Command{
		Use:     "wait [<remote>:]",
		Short:   "Follow the rollout until it ends or pauses",
		Long:    "Follow the rollout until it ends or pauses.\n\nThe exit code is 0 if it has finished, and 1 otherwise.",
		Example: "  incus cluster rollout wait",
		RunE: func(cmd *cobra.Command, args []string) error {
			c, rollout, err := getRollout(cmd.Context(), a, args)
			if err != nil {
				return err
			}
			return followRollout(cmd.Context(), a, c, rollout)
		},
	}
}

// controlCommand returns the command for an action without a member. ignore, unless nil, has the codes of the flag --ignore.
func controlCommand(a *cli.App, action, short, details string, ignore *[]string) *cobra.Command {
	return &cobra.Command{
		Use: action + " [<remote>:]", Short: short, Long: short + ".\n\n" + details, Example: "  incus cluster rollout " + action,
		RunE: func(cmd *cobra.Command, args []string) error {
			c, err := a.ConnectOnly(args)
			if err != nil {
				return err
			}
			post := api.RolloutStatePost{Action: action}
			if ignore != nil {
				post.Ignore = *ignore
			}
			return controlRollout(cmd.Context(), a, c, post)
		},
	}
}

func skipCommand(a *cli.App) *cobra.Command {
	return &cobra.Command{
		Use:   "skip [<remote>:]<member>",
		Short: "Continue the rollout without a member",
		Long: "Continue the rollout without a member.\n\n" +
			"The member gets no turn, and the gate ignores it and its findings. If it is offline, the next member still\n" +
			"waits until the other voters have a quorum. A rollout that the member has stopped resumes.",
		Example:           "  incus cluster rollout skip server3",
		Args:              cli.ArgsRange(1, 1),
		ValidArgsFunction: a.CompleteMembers(0),
		RunE: clusterops.OnMember(a, func(ctx context.Context, c *client.Client, name string, _ []string) error {
			return controlRollout(ctx, a, c, api.RolloutStatePost{Action: api.RolloutSkip, Member: name})
		}),
	}
}

func controlRollout(ctx context.Context, a *cli.App, c *client.Client, post api.RolloutStatePost) error {
	rollout, err := c.UpdateRolloutState(ctx, post)
	switch {
	case err != nil:
		return err
	case post.Action == api.RolloutFinish:
		a.Infof("The store format is no longer held")
	case rollout.Status == api.RolloutRunning, rollout.Status == api.RolloutCanceling:
		a.Infof("The rollout is %s; follow it with: incus cluster rollout wait", rollout.Status)
	default:
		a.Infof("The rollout is %s", rollout.Status)
	}
	return nil
}

const (
	rolloutPoll = 500 * time.Millisecond
	// pollTimeout limits one request, so that the client soon tries another address of a member that has lost power.
	pollTimeout = 15 * time.Second
)

// followRollout prints the steps of a rollout until it ends or pauses. It fails unless the rollout has finished.
func followRollout(ctx context.Context, a *cli.App, c *client.Client, rollout *api.Rollout) error {
	progress := rolloutProgress{app: a, status: a.StatusLine(), ended: map[string]bool{}}
	defer progress.status("")
	a.ExpectStale() // a member that restarts has no leader for a moment, which is no loss of the quorum
	for progress.print(rollout); rollout.Status == api.RolloutRunning || rollout.Status == api.RolloutCanceling; progress.print(rollout) {
		next, err := awaitRollout(ctx, c, rollout, func() { progress.say("Reconnecting to the cluster") })
		switch {
		case ctx.Err() != nil:
			return cli.Errorf(api.Conflict, "The rollout continues without this command").
				WithHint("follow it with incus cluster rollout wait, or stop it with incus cluster rollout pause")
		case err != nil:
			return err
		}
		rollout = next
	}
	progress.status("")
	if err := reportEnd(a, rollout); err != nil {
		return err
	}
	warnPendingReboots(ctx, a, c, rollout)
	return nil
}

// warnPendingReboots names the rebooted members that still need a reboot, as when the boot loader prefers an older kernel.
func warnPendingReboots(ctx context.Context, a *cli.App, c *client.Client, r *api.Rollout) {
	if r.Action != api.RolloutReboot {
		return
	}
	reasons, _ := c.PendingReboots(ctx) // the doctor reports them too
	for _, m := range r.Members {
		if reason := reasons[m.Name]; reason != "" && m.Step == api.RolloutStepDone {
			a.Warnf("%s still needs a reboot: %s", m.Name, reason)
		}
	}
}

// awaitRollout returns the next state of a rollout. It retries for twice the rollout's timeout while the server restarts.
func awaitRollout(ctx context.Context, c *client.Client, last *api.Rollout, onRetry func()) (*api.Rollout, error) {
	limit, _ := time.ParseDuration(last.Timeout) // without it the minimum applies
	for deadline := time.Now().Add(max(2*limit, 5*time.Minute)); ; onRetry() {
		select {
		case <-time.After(rolloutPoll):
		case <-ctx.Done():
			return nil, ctx.Err()
		}
		polling, cancel := context.WithTimeout(ctx, pollTimeout)
		next, err := c.Rollout(polling)
		cancel()
		switch {
		case err == nil && next.ID == last.ID:
			return next, nil
		case err == nil && next.StartedAt.After(last.StartedAt): // an older one is the answer of a member that is behind
			return nil, cli.Errorf(api.Conflict, "The rollout has ended, and another one has replaced it").WithHint("see incus cluster rollout show")
		case errors.Is(err, api.NotAuthorized):
			return nil, err
		case time.Now().After(deadline):
			return nil, cli.Errorf(api.Unavailable, "The server has not returned, and the rollout may continue without it").
				WithHint("on another member: incus cluster rollout show")
		}
	}
}

// rolloutProgress prints a line for each step, and in a terminal also the step's latest activity.
type rolloutProgress struct {
	app    *cli.App
	status func(string)
	// line is the last printed line, and step its member and step. ended has the members whose end was printed.
	line, step string
	ended      map[string]bool
	// printedAt limits the lines for the activities of one step outside a terminal.
	printedAt time.Time
}

// activityInterval is the least time between two lines about one step.
const activityInterval = 10 * time.Second

func (p *rolloutProgress) say(line string) {
	if line != p.line {
		p.status("")
		p.app.Infof("%s", table.Printable(line))
		p.line, p.printedAt = line, time.Now()
	}
}

func (p *rolloutProgress) print(r *api.Rollout) {
	for _, m := range r.Members {
		if (m.Step == api.RolloutStepDone || m.Step == api.RolloutStepSkipped) && !p.ended[m.Name] {
			p.ended[m.Name] = true
			p.say(m.Name + ": " + joinNonEmpty(": ", m.Step, m.Note))
		}
	}
	if r.Waiting == "" {
		return
	}
	step := describeStep(r)
	if step != p.step || !p.app.StderrIsTerminal && time.Since(p.printedAt) >= activityInterval {
		p.say(step + ": " + r.Waiting)
	} else if p.line != step+": "+r.Waiting {
		p.status(r.Waiting)
	}
	p.step = step
}

// reportEnd prints the result of a rollout that has finished, and returns the error of any other.
func reportEnd(a *cli.App, r *api.Rollout) error {
	switch r.Status {
	case api.RolloutCanceled:
		return cli.Errorf(api.Conflict, "The rollout was canceled").WithHint("%s", joinNonEmpty("; ", "see incus cluster rollout show", r.Hint))
	case api.RolloutPaused:
		return cli.Errorf(api.Conflict, "The rollout is paused. %s", r.Reason).WithHint("%s", r.Hint)
	case api.RolloutRefused:
		return cli.Errorf(api.Conflict, "%s", r.Reason).WithHint("%s", r.Hint)
	}
	skipped := slices.DeleteFunc(slices.Clone(r.Members), func(m api.RolloutMember) bool { return m.Step == api.RolloutStepDone })
	result := "Rebooted " + textfmt.Count(len(r.Members)-len(skipped), "member")
	if r.Action == api.RolloutUpgrade {
		result = fmt.Sprintf("Installed version %s on %s", r.Version, textfmt.Count(len(r.Members)-len(skipped), "member"))
	}
	if len(skipped) > 0 {
		result += "; skipped " + strings.Join(cli.NamesOf(skipped, func(m api.RolloutMember) string { return m.Name }), ", ")
	}
	a.Infof("%s", result)
	if r.Held {
		a.Infof("The store format is held; %s", r.Hint)
	}
	return nil
}
