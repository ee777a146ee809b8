package replica

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"incusd/api"
	"incusd/client"
	"incusd/cmd/incus/internal/cli"
)

func promoteCommand(a *cli.App) *cobra.Command {
	var yes bool
	cmd := &cobra.Command{
		Use:   "promote [<remote>:]<instance>",
		Short: "Run an instance on the holder of its replica",
		Long: "Run an instance on the holder of its replica, and reverse the replication.\n\n" +
			"If the owner is online, this is a switchover: the container is restarted on the holder, and no data is lost.\n" +
			"Otherwise it is a takeover with the data of the last round, which needs a confirmation. If the owner returns,\n" +
			"it keeps its unreplicated writes as a diverged copy.",
		Example:           "  incus replica promote db\n  incus replica promote db --yes",
		Args:              cli.ArgsRange(1, 1),
		ValidArgsFunction: a.CompleteInstances(0),
		RunE: func(cmd *cobra.Command, args []string) error {
			c, name, err := a.ConnectInstance(args[0])
			if err != nil {
				return err
			}
			return promote(cmd.Context(), a, c, name, yes)
		},
	}
	cmd.Flags().BoolVarP(&yes, "yes", "y", false, "Take over without asking for confirmation")
	cmd.Flags().BoolVarP(&yes, "force", "f", false, "Same as --yes")
	return cmd
}

func promote(ctx context.Context, a *cli.App, c *client.Client, name string, yes bool) error {
	r, err := c.Replica(ctx, name)
	if err != nil {
		return err
	}
	if r.OwnerOnline {
		op, err := c.UpdateReplica(ctx, name, api.ReplicaPost{Action: api.ReplicaSwitchOver})
		if err == nil {
			if _, err = a.WaitOrCancel(ctx, c, op, "Switching over"); err == nil {
				a.Infof("Instance %s switched over from %s to %s; no data was lost", name, r.Owner, r.Holder)
			}
			return err
		}
		if !isOwnerUnreachable(err, r) {
			return err
		}
		if r, err = c.Replica(ctx, name); err != nil { // the attempt has taken time
			return err
		}
	}
	return takeOver(ctx, a, c, r, yes)
}

// isOwnerUnreachable reports whether a switchover has failed because its request could not be forwarded. The leader declares a
// member offline only after a while.
func isOwnerUnreachable(err error, r *api.Replica) bool {
	return errors.Is(err, api.MemberOffline) && strings.Contains(api.AsError(err).Message, strconv.Quote(r.Owner))
}

func takeOver(ctx context.Context, a *cli.App, c *client.Client, r *api.Replica, yes bool) error {
	if r.AgeSeconds < 0 {
		return api.Errorf(api.Conflict, "The owner of instance %q, %s, is unreachable, and there is no complete replica", r.Instance, r.Owner).
			WithHint("start that member; see incus replica list")
	}
	fmt.Fprintf(a.Stdout, "The owner of %s, %s, is unreachable. The replica on %s is %s old.\n", r.Instance, r.Owner, r.Holder, age(*r))
	fmt.Fprintf(a.Stdout, "Data written after %s may be lost. If %s returns, it keeps that data as a diverged copy.\n",
		r.CapturedAt.UTC().Format(time.DateTime+" MST"), r.Owner)
	fmt.Fprintf(a.Stdout, "If %s is only partitioned, or only its daemon is down, its container runs until it reaches the cluster again.\n", r.Owner)
	if r.State == api.ReplicaDamaged {
		fmt.Fprintf(a.Stdout, "The replica is damaged. %s\n", r.Difference)
	}
	if err := a.ConfirmUnless(ctx, yes, fmt.Sprintf("Take over on %s? (yes/no) [default=no]: ", r.Holder)); err != nil {
		return err
	}
	op, err := c.UpdateReplica(ctx, r.Instance, api.ReplicaPost{Action: api.ReplicaTakeOver, Epoch: r.Epoch})
	if err != nil {
		return err
	}
	if _, err = a.Wait(ctx, c, op, ""); err == nil {
		a.Infof("Instance %s was promoted on %s", r.Instance, r.Holder)
	}
	return err
}
