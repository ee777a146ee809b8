package instance

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"incusd/api"
	"incusd/cmd/incus/internal/cli"
)

func waitCommand(a *cli.App) *cobra.Command {
	interval, timeout := 5, -1
	cmd := &cobra.Command{
		Use: "wait [<remote>:]<instance> <condition>", Short: "Wait for an instance to meet a condition",
		Long: "Wait for an instance to meet a condition.\n\nConditions:\n" +
			"  healthy        - The instance has passed its health check\n" +
			"  ip, ipv4, ipv6 - The instance has a global address\n" +
			"  status=STATUS  - The instance has the given status, such as running or stopped",
		Example:           "  incus wait web1 ipv4 --timeout 60\n  incus wait db healthy\n  incus wait web1 status=stopped",
		Args:              cli.ArgsRange(2, 2),
		ValidArgsFunction: a.CompleteInstances(0),
		RunE: func(cmd *cobra.Command, args []string) error {
			isMet, err := parseCondition(args[1])
			switch {
			case err != nil:
				return err
			case interval < 1:
				return api.Errorf(api.BadRequest, "--interval needs at least 1 second")
			}
			if args[1] == api.HealthHealthy && !cmd.Flags().Changed("interval") {
				interval = 1
			}
			ctx := cmd.Context()
			if timeout > 0 {
				timeoutErr := api.Errorf(api.Timeout, "Timeout for instance %s for condition: %s", args[0], args[1]).WithHint("check its state: incus info %s", args[0])
				var cancel context.CancelFunc
				ctx, cancel = context.WithTimeoutCause(ctx, time.Duration(timeout)*time.Second, timeoutErr)
				defer cancel()
			}
			var last *api.InstanceFull
			err = waitFor(ctx, a, args[0], time.Duration(interval)*time.Second, func(i *api.InstanceFull) (bool, error) {
				last = i
				return isMet(i)
			})
			if args[1] == api.HealthHealthy && last != nil && errors.Is(err, api.Timeout) {
				return fmt.Errorf("%w; %s", err, describeHealth(last))
			}
			return err
		},
	}
	cmd.Flags().IntVar(&interval, "interval", interval, "Poll every `SECONDS`; for healthy, the default is 1")
	cmd.Flags().IntVar(&timeout, "timeout", timeout, "Time out after `SECONDS`")
	return cmd
}

// A condition reports whether the State of an instance is the awaited one. It fails if waiting is pointless.
type condition func(*api.InstanceFull) (bool, error)

// waitFor polls an instance until its state satisfies isMet.
func waitFor(ctx context.Context, a *cli.App, arg string, interval time.Duration, isMet condition) error {
	c, name, err := a.ConnectInstance(arg)
	if err != nil {
		return err
	}
	for isFirst := true; ; isFirst = false {
		instance, err := c.InstanceFull(ctx, name)
		switch {
		case ctx.Err() != nil:
			return context.Cause(ctx)
		case err != nil && (isFirst || errors.Is(err, api.NotFound)):
			return err // other errors after the first poll may be a temporarily offline member
		case err == nil && instance.State != nil:
			if met, err := isMet(instance); met || err != nil {
				return err
			}
		}
		select {
		case <-time.After(interval):
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}

// instanceStatuses are the possible statuses of an instance.
var instanceStatuses = []api.StatusCode{api.Running, api.Stopped, api.Frozen, api.ErrorStatus, api.Ready, api.Starting, api.Stopping, api.Freezing, api.Thawed}

// parseCondition parses a wait condition into a predicate.
func parseCondition(text string) (condition, error) {
	if text == api.HealthHealthy {
		return healthyCondition(), nil
	}
	if status, ok := strings.CutPrefix(text, "status="); ok {
		if !slices.ContainsFunc(instanceStatuses, func(s api.StatusCode) bool { return strings.EqualFold(s.String(), status) }) {
			return nil, api.Errorf(api.BadRequest, "Unknown instance status %q", status).WithHint("use one of %s", strings.Join(cli.NamesOf(instanceStatuses, api.StatusCode.String), ", "))
		}
		return func(i *api.InstanceFull) (bool, error) { return strings.EqualFold(i.State.Status, status), nil }, nil
	}
	families, known := map[string][]string{"ip": {"inet", "inet6"}, "ipv4": {"inet"}, "ipv6": {"inet6"}}[text]
	switch {
	case text == "agent":
		return nil, api.Errorf(api.BadRequest, "The agent condition is only valid for virtual-machines")
	case !known:
		return nil, api.Errorf(api.BadRequest, "Unknown condition %q", text).WithHint("use healthy, ip, ipv4, ipv6 or status=STATUS")
	}
	return func(i *api.InstanceFull) (bool, error) {
		for _, nic := range i.State.Network {
			if slices.ContainsFunc(nic.Addresses, func(a api.InstanceStateAddress) bool {
				return a.Scope == "global" && slices.Contains(families, a.Family)
			}) {
				return true, nil
			}
		}
		return false, nil
	}, nil
}
