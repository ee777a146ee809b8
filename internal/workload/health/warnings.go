package health

import (
	"context"
	"errors"
	"fmt"
	"time"

	"incusd/api"
	"incusd/internal/controller"
	"incusd/internal/controller/warnings"
	"incusd/internal/state"
)

// warningInterval is the longest time between two comparisons of the warnings, and bounds each.
const warningInterval = 10 * time.Second

// Run raises and resolves the warnings about this member's containers until ctx ends.
func (m *Monitor) Run(ctx context.Context) {
	begun := time.Now()
	loop := controller.Loop{Wake: m.changed, Interval: warningInterval, Failure: "cannot record health warnings; retrying"}
	loop.Run(ctx, m.cfg.Env, func(ctx context.Context, pass *controller.Pass) error {
		pass.Pause(time.Second)
		view := m.cfg.Store.Local().View
		ctx, cancel := context.WithTimeout(ctx, warningInterval)
		defer cancel()
		unhealthy, restarted := m.observe(view, time.Since(begun) < stableTime)
		return errors.Join(warnings.Sync(ctx, m.cfg.Env, view, unhealthy), warnings.Sync(ctx, m.cfg.Env, view, restarted))
	})
}

// observe returns the problems of the instances that should run here. A new daemon has forgotten the problems that its
// predecessor saw, so their warnings stay until a container has proved to work.
func (m *Monitor) observe(view *state.View, isNewDaemon bool) (unhealthy, restarted warnings.Observed) {
	member := m.cfg.Store.ID()
	unhealthy = warnings.Observed{Type: state.WarnUnhealthy, Member: member, Undecided: map[string]bool{}}
	restarted = warnings.Observed{Type: state.WarnRestarts, Member: member, Undecided: map[string]bool{}}
	for _, i := range view.InstancesOn(member) {
		if !i.Running {
			continue
		}
		problem := func(severity, format, cause string) state.Problem {
			return state.Problem{Project: i.Project, Entity: i.ID, Severity: severity, Message: fmt.Sprintf(format, i.Name, cause)}
		}
		c := m.copyOf(i.ID)
		if c.problem != "" {
			unhealthy.Add(problem(api.WarningHigh, "%s is unhealthy: %s", c.problem))
		}
		if b := c.backoff.at(time.Now()); b.count > 0 {
			restarted.Add(problem(api.WarningModerate, "%s was restarted because %s", b.cause))
		}
		unhealthy.Undecided[i.ID] = c.run == nil && isNewDaemon || c.check.Exists() && c.verdict.Status == api.HealthStarting
		restarted.Undecided[i.ID] = isNewDaemon
	}
	return unhealthy, restarted
}
