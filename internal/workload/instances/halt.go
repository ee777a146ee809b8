package instances

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"sync"
	"time"

	"incusd/api"
	"incusd/internal/base/wait"
	"incusd/internal/state"
)

// defaultShutdownTimeout is how long a stop that is not planned waits while boot.host_shutdown_timeout is unset.
const defaultShutdownTimeout = 30 * time.Second

// plannedStopNotice is how long a planned stop may take before its operation says what it waits for.
const plannedStopNotice = 10 * time.Second

// A stopCause says why a container is stopped. Its text begins the detail of a kill's audit entry.
type stopCause string

const (
	// Planned work, which can fail and be repeated.
	causeEvacuation stopCause = "evacuation"
	causeMove       stopCause = "move"
	causeSwitchover stopCause = "switchover"
	causeUpdate     stopCause = "update"

	// These must end the container, and first let it shut down.
	causeHostShutdown stopCause = "host shutdown"
	causeRollback     stopCause = "rollback of an update"
	causeUnhealthy    stopCause = "health restart"

	// A user's stop or restart, which has the timeout of its request.
	causeRequest stopCause = "stop request"

	// These kill at once.
	causeForced       stopCause = "forced stop"
	causeRestore      stopCause = "restore"
	causeFence        stopCause = "fence: another member owns the instance"
	causeReplacedRoot stopCause = "its root volume was replaced"
	causeProxyFailed  stopCause = "a proxy device did not start"
	causeRemoval      stopCause = "removal from its host"
)

func (c stopCause) isPlanned() bool {
	return c == causeEvacuation || c == causeMove || c == causeSwitchover || c == causeUpdate
}

// A stopOrder describes one stop of a container.
type stopOrder struct {
	cause stopCause
	// action is the value of cluster.evacuate or boot.host_shutdown_action, if one applies.
	action string
	// killAfter, unless nil, is the request's own limit in seconds.
	killAfter *int
	// by is nil for the daemon's own stops.
	by *api.EventRequestor
	// onKill, unless nil, gets the report of a kill.
	onKill func(text string)
}

// A stopRule says how long a container may take to shut down, and what happens then.
type stopRule struct {
	timeout time.Duration
	// killedBy names the setting that kills the container after the timeout. If it is empty, the stop fails instead.
	killedBy string
}

// rule decides whether a stop may kill a container, and when. Planned work kills only if a setting or the request says so.
func (o stopOrder) rule(config map[string]string) stopRule {
	configured, err := strconv.Atoi(config[state.ShutdownTimeoutKey])
	switch {
	case o.action == api.EvacuationForceStop:
		return stopRule{killedBy: api.EvacuationForceStop}
	case o.killAfter != nil:
		return stopRule{time.Duration(*o.killAfter) * time.Second, "--kill-after"}
	case err == nil && configured >= 0:
		return stopRule{time.Duration(min(configured, api.MaxKillAfter)) * time.Second, state.ShutdownTimeoutKey}
	case o.cause.isPlanned():
		return stopRule{timeout: defaultStopTimeout}
	}
	return stopRule{defaultShutdownTimeout, state.ShutdownTimeoutKey}
}

// halt stops a container that is to run again, as the order's rule says. The end of ctx ends the wait, and kills nothing. After an
// error the container may still be shutting down, and the reconciler takes its exit for a reboot.
func (s *runnerSet) halt(ctx context.Context, op *operation, i *state.Instance, config map[string]string, order stopOrder) error {
	if err := s.host.cfg.Runtime.RunAgain(i.ID, true); err != nil { // it must stop all the same
		s.host.cfg.Log.Warn("cannot record that a container is to run again", "id", i.ID, "err", err)
	}
	rule := order.rule(config)
	if rule.killedBy == api.EvacuationForceStop {
		return s.kill(context.WithoutCancel(ctx), i.ID, order, rule.killedBy)
	}
	if order.cause.isPlanned() {
		defer s.announceWait(op, i, rule)()
	}
	switch err := s.shutDown(ctx, op, i.ID, rule.timeout, order); {
	case err == nil:
		return nil
	case op.forced.Err() != nil:
		return s.kill(context.WithoutCancel(ctx), i.ID, *op.forcedBy.Load(), "")
	case ctx.Err() != nil:
		return context.Cause(ctx)
	case rule.killedBy != "":
		why := fmt.Sprintf("not shut down after %.0f s (%s)", rule.timeout.Seconds(), rule.killedBy)
		return s.kill(context.WithoutCancel(ctx), i.ID, order, why)
	case errors.Is(err, errStillRunning):
		return ErrNotShutDown(rule.timeout, i)
	default:
		return err
	}
}

// announceWait makes a request's operation say what a long shutdown waits for, until done is called.
func (s *runnerSet) announceWait(op *operation, i *state.Instance, rule stopRule) (done func()) {
	ctx, cancel := context.WithCancel(context.Background())
	var notice sync.WaitGroup
	notice.Go(func() {
		if !wait.Sleep(ctx, plannedStopNotice) {
			return
		}
		text := DescribeWait(rule.timeout, i)
		if process := s.host.cfg.Runtime.DescribeStop(i.ID, false); process != "" {
			text += ": " + process
		}
		defer op.request.Notify(progressStop, text)()
		<-ctx.Done()
	})
	return func() { cancel(); notice.Wait() }
}

// DescribeWait says that planned work waits for the shutdown of containers.
func DescribeWait(timeout time.Duration, all ...*state.Instance) string {
	return fmt.Sprintf("Waiting up to %.0f s for the shutdown of %s", timeout.Seconds(), Summarize(all))
}

// ErrNotShutDown is the failure of planned work whose containers have outlasted their timeout.
func ErrNotShutDown(timeout time.Duration, all ...*state.Instance) error {
	return api.Errorf(api.Conflict, "The container of %s has not shut down within %.0f s, and keeps running",
		Summarize(all), timeout.Seconds()).
		WithDetail(api.NotShutDown).
		WithHint("repeat the command when it has finished; or permit a kill, with --kill-after SECONDS or with: "+
			"incus config set %s %s=SECONDS",
			commandTarget(all[0]), state.ShutdownTimeoutKey)
}
