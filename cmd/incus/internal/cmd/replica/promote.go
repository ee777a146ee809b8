package replica

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"incusd/api"
	"incusd/client"
	"incusd/cmd/incus/internal/cli"
)

type promoteFlags struct {
	yes, skipReadiness bool
	killAfter          *int
}

func promoteCommand(a *cli.App) *cobra.Command {
	var flags promoteFlags
	cmd := &cobra.Command{
		Use:   "promote [<remote>:]<instance>",
		Short: "Run an instance on the holder of its replica",
		Long: "Run an instance on the holder of its replica, and reverse the replication.\n\n" +
			"If the owner is online, this is a switchover: the container is restarted on the holder, and no data is lost.\n" +
			"If it is offline, or its pool is unavailable, this is a takeover with the data of the last round, which needs a\n" +
			"confirmation. If the owner returns, it keeps its unreplicated writes as a diverged copy, or takes the instance\n" +
			"back if the container has not started yet.",
		Example:           "  incus replica promote db\n  incus replica promote db --yes",
		Args:              cli.ArgsRange(1, 1),
		ValidArgsFunction: a.CompleteInstances(0),
		RunE: a.OnInstance(func(ctx context.Context, c *client.Client, name string, _ []string) error {
			return promote(ctx, a, c, name, flags)
		}),
	}
	cmd.Flags().BoolVarP(&flags.yes, "yes", "y", false, "Take over without asking for confirmation")
	cmd.Flags().BoolVarP(&flags.yes, "force", "f", false, "Same as --yes")
	cmd.Flags().BoolVar(&flags.skipReadiness, "skip-readiness", false, "Take over even if a volume is missing or the container could not start")
	cli.AddKillAfterFlag(cmd, &flags.killAfter)
	return cmd
}

func promote(ctx context.Context, a *cli.App, c *client.Client, name string, flags promoteFlags) error {
	r, err := c.Replica(ctx, name)
	if err != nil {
		return err
	}
	if r.OwnerOnline && r.OwnerUnavailablePool == "" {
		op, err := c.UpdateReplica(ctx, name, api.ReplicaPost{Action: api.ReplicaSwitchOver, Epoch: r.Epoch, KillAfter: flags.killAfter})
		if err == nil {
			if r.HolderEvacuated {
				a.Infof("Member %s is no longer evacuated", r.Holder)
			}
			return awaitSwitchover(ctx, a, c, op, r)
		}
		if !errors.Is(err, api.NotForwarded) { // the leader declares an unreachable owner offline only after a while
			return err
		}
		if r, err = c.Replica(ctx, name); err != nil { // the attempt has taken time
			return err
		}
	}
	return takeOver(ctx, a, c, r, flags)
}

func awaitSwitchover(ctx context.Context, a *cli.App, c *client.Client, op *api.Operation, r *api.Replica) error {
	ended, err := a.WaitOrCancel(ctx, c, op, "Switching over")
	if err != nil {
		return err
	}
	outcome := "; no data was lost"
	if ended.Metadata[api.OperationKilled] != nil {
		outcome = " after a kill"
	}
	a.Infof("Instance %s switched over from %s to %s%s", r.Instance, r.Owner, r.Holder, outcome)
	return nil
}

func takeOver(ctx context.Context, a *cli.App, c *client.Client, r *api.Replica, flags promoteFlags) error {
	lacksPool := r.OwnerOnline && r.OwnerUnavailablePool != ""
	problem, remedy := "is unreachable", "start that member"
	if lacksPool {
		problem, remedy = fmt.Sprintf("cannot use the storage pool %q", r.OwnerUnavailablePool), "repair the pool"
	}
	if r.AgeSeconds < 0 {
		return api.Errorf(api.Conflict, "The owner of instance %q, %s, %s, and there is no complete replica", r.Instance, r.Owner, problem).
			WithHint("%s; see incus replica list", remedy)
	}
	fmt.Fprintf(a.Stdout, "The owner of %s, %s, %s. The replica on %s is %s old.\n", r.Instance, r.Owner, problem, r.Holder, age(*r))
	fmt.Fprintf(a.Stdout, "Data written after %s may be lost. If %s returns, it keeps that data as a diverged copy.\n",
		r.CapturedAt.UTC().Format(time.DateTime+" MST"), r.Owner)
	if !lacksPool {
		fmt.Fprintf(a.Stdout, "If %s is only partitioned, or only its daemon is down, its container runs until it reaches the cluster again.\n", r.Owner)
	}
	if r.HolderEvacuated {
		fmt.Fprintf(a.Stdout, "This ends the evacuation of %s, which also starts the containers that it has stopped there.\n", r.Holder)
	}
	if r.State == api.ReplicaDamaged {
		fmt.Fprintf(a.Stdout, "The replica is damaged. %s\n", r.Difference)
	}
	if err := a.ConfirmUnless(ctx, flags.yes, fmt.Sprintf("Take over on %s? (yes/no) [default=no]: ", r.Holder)); err != nil {
		return err
	}
	request := api.ReplicaPost{Action: api.ReplicaTakeOver, Epoch: r.Epoch, SkipReadiness: flags.skipReadiness}
	op, err := c.UpdateReplica(ctx, r.Instance, request)
	if err != nil {
		return err
	}
	if _, err = a.Wait(ctx, c, op, ""); err == nil {
		a.Infof("Instance %s was promoted on %s", r.Instance, r.Holder)
	}
	return err
}
