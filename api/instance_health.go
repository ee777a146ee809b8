package api

import "time"

// Keys of an instance's health check. They are an extension of this daemon.
const (
	HealthcheckAction      = "healthcheck.action"
	HealthcheckCommand     = "healthcheck.command"
	HealthcheckEnabled     = "healthcheck.enabled"
	HealthcheckHTTP        = "healthcheck.http"
	HealthcheckInterval    = "healthcheck.interval"
	HealthcheckRetries     = "healthcheck.retries"
	HealthcheckStartPeriod = "healthcheck.start_period"
	HealthcheckTCP         = "healthcheck.tcp"
	HealthcheckTimeout     = "healthcheck.timeout"
)

// Values of InstanceHealth.Status.
const (
	HealthStarting  = "starting" // no probe has passed yet, and too few have failed
	HealthHealthy   = "healthy"
	HealthUnhealthy = "unhealthy"
)

// InstanceHealth is the result of a running container's health check.
type InstanceHealth struct {
	Status string `json:"status" yaml:"status"`
	// Paused says that the latest probe was skipped, because the container is frozen, moving, stopping or fenced.
	Paused bool `json:"paused" yaml:"paused"`
	// Failures is the number of consecutive failed probes that count towards healthcheck.retries.
	Failures int `json:"failures" yaml:"failures"`
	// CheckedAt is when the latest probe ended, and Failure why it failed; empty if it passed.
	CheckedAt time.Time `json:"checked_at" yaml:"checked_at"`
	Failure   string    `json:"failure" yaml:"failure"`
}

// InstanceRestarts describes the automatic restarts of a container since it last worked for five minutes.
type InstanceRestarts struct {
	// Count includes the restarts that have failed.
	Count int `json:"count" yaml:"count"`
	// Cause is the reason for the latest restart, or for the pending one.
	Cause string `json:"cause" yaml:"cause"`
	// NextAt is when the pending restart is due; zero if there is none.
	NextAt time.Time `json:"next_at" yaml:"next_at"`
}

// AwaitsRestart reports whether an automatic restart of the instance is pending.
func (s InstanceState) AwaitsRestart() bool { return s.Restarts != nil && !s.Restarts.NextAt.IsZero() }

// An InstanceOutage is an instance with its InstanceState.Outage.
type InstanceOutage struct {
	Project string `json:"project" yaml:"project"`
	Name    string `json:"name" yaml:"name"`
	Cause   string `json:"cause" yaml:"cause"`
}
