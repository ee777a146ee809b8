package instance

import (
	"fmt"
	"strings"

	"incusd/api"
)

// healthOf returns the result of an instance's health check, RESTARTING while it awaits an automatic restart, or "".
func healthOf(i instance) string {
	switch {
	case i.State == nil:
		return ""
	case i.State.Health != nil:
		return strings.ToUpper(i.State.Health.Status)
	case i.State.AwaitsRestart():
		return "RESTARTING"
	}
	return ""
}

// stateWithHealth is the column STATE of the default list. A script that selects the column, or reads CSV, gets the status alone.
func stateWithHealth(i instance) string {
	if health := healthOf(i); health != "" {
		return strings.ToUpper(i.Status) + " (" + health + ")"
	}
	return strings.ToUpper(i.Status)
}

// describeHealth says why an instance, which has a State, is not healthy.
func describeHealth(i *api.InstanceFull) string {
	text := "it is " + stateWithHealth(instance{InstanceFull: *i})
	switch s := i.State; {
	case s.Health != nil && s.Health.Failure != "":
		return fmt.Sprintf("%s, and its last probe has failed: %q", text, s.Health.Failure)
	case s.StatusCode == api.Stopped && s.LastExit != nil:
		return fmt.Sprintf("%s, and has exited with code %d", text, s.LastExit.Code)
	}
	return text
}

// healthyCondition returns the condition "healthy" of incus wait. It fails for an application that has crashed. It also fails for a
// running instance without a check, but only at the second poll, because a check begins shortly after its keys are set or the daemon
// has started.
func healthyCondition() condition {
	wasUnchecked := false
	return func(i *api.InstanceFull) (bool, error) {
		s := i.State
		if s.StatusCode == api.Stopped && s.LastExit != nil && i.Config["volatile.last_state.crashed"] != "" {
			return false, api.Errorf(api.Conflict, "The instance has exited with code %d, and is not restarted", s.LastExit.Code).
				WithHint("see its output: incus console %s --show-log%s", i.Name, api.ProjectFlag(i.Project))
		}
		isUnchecked := s.Health == nil && (s.StatusCode == api.Running || s.StatusCode == api.Ready)
		if isUnchecked && wasUnchecked {
			return false, api.Errorf(api.BadRequest, "The instance has no health check").
				WithHint("set healthcheck.command, healthcheck.http or healthcheck.tcp, or wait for status=running")
		}
		wasUnchecked = isUnchecked
		return s.Health != nil && s.Health.Status == api.HealthHealthy, nil
	}
}
