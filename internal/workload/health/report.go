package health

import (
	"context"
	"time"

	"incusd/api"
)

// A Report describes the health and the restarts of a container.
type Report struct {
	// Health is nil unless the container runs and has a check.
	Health *api.InstanceHealth
	// Restarts is nil unless there have been recent restarts, or one is pending.
	Restarts *api.InstanceRestarts
	// Problem is the failure that has made the container unhealthy. It lasts through restarts, until a probe passes.
	Problem string
}

// Report describes a container. It is empty for an unknown one.
func (m *Monitor) Report(id string) (r Report) {
	m.mu.Lock()
	defer m.mu.Unlock()
	c := m.byID[id]
	if c == nil {
		return r
	}
	r.Problem = c.problem
	if c.runs() && c.check.Exists() {
		health := c.verdict.InstanceHealth
		health.CheckedAt = health.CheckedAt.UTC()
		r.Health = &health
	}
	if b := c.backoff.at(time.Now()); b.count > 0 || !b.due.IsZero() {
		r.Restarts = &api.InstanceRestarts{Count: b.count, Cause: b.cause, NextAt: b.due.UTC()}
	}
	return r
}

// An Outcome is the result of Await.
type Outcome string

// The outcomes.
const (
	Healthy   Outcome = "healthy"
	Unhealthy Outcome = "unhealthy"
	Exited    Outcome = "exited"
)

// Await blocks until the current run of a container is healthy, is unhealthy or has ended; an automatic restart is another run.
// A container without a check counts as healthy when it has run for settle. Await fails only with the error of ctx. It does not
// depend on the instance's runner, so the caller may hold that lock.
func (m *Monitor) Await(ctx context.Context, id string, settle time.Duration) (Outcome, error) {
	c := m.copyOf(id)
	for run := c.run; c.runs() && c.run == run; c = m.copyOf(id) {
		var settled <-chan time.Time
		switch left := settle - time.Since(c.begun); {
		case c.verdict.Status == api.HealthHealthy, !c.check.Exists() && left <= 0:
			return Healthy, nil
		case c.verdict.Status == api.HealthUnhealthy:
			return Unhealthy, nil
		case !c.check.Exists():
			settled = time.After(left)
		}
		select {
		case <-c.changed:
		case <-settled:
		case <-run.Done():
		case <-ctx.Done():
			return "", ctx.Err()
		}
	}
	return Exited, nil
}

// copyOf returns a copy of a container; the zero value for an unknown one.
func (m *Monitor) copyOf(id string) container {
	m.mu.Lock()
	defer m.mu.Unlock()
	if c := m.byID[id]; c != nil {
		return *c
	}
	return container{}
}
