package health

import (
	"time"

	"incusd/api"
)

// startingInterval is the shortest time between the probes of a starting container.
const startingInterval = time.Second

// A verdict is the state machine of one check during one run of a container. A passed probe makes the container healthy, and
// Check.Retries consecutive failures make it unhealthy. Until either happens, the container is starting.
type verdict struct {
	api.InstanceHealth
	begun time.Time
	// countsFrom is the time before which the failures of a starting container are ignored. Such a container is probed more often
	// than Check.Interval, which must not make it unhealthy sooner.
	countsFrom time.Time
}

// newVerdict returns the verdict of a check that begins now.
func newVerdict(c Check, now time.Time) verdict {
	return verdict{
		InstanceHealth: api.InstanceHealth{Status: api.HealthStarting}, begun: now, countsFrom: now.Add(max(c.StartPeriod, c.Interval)),
	}
}

// afterProbe returns the verdict after a probe that has just ended. failure is empty if the probe has passed.
func (v verdict) afterProbe(c Check, failure string, now time.Time) verdict {
	v.Paused, v.Failure, v.CheckedAt = false, failure, now
	switch {
	case failure == "":
		v.Status, v.Failures = api.HealthHealthy, 0
	case v.Status == api.HealthStarting && now.Before(v.countsFrom):
	default:
		v.Failures++
		v.countsFrom = now.Add(c.Interval)
		if v.Failures >= c.Retries {
			v.Status = api.HealthUnhealthy
		}
	}
	return v
}

// afterPause returns the verdict after a skipped probe. The time since the previous probe does not use up the start period.
func (v verdict) afterPause(length time.Duration) verdict {
	v.Paused = true
	v.countsFrom = v.countsFrom.Add(length)
	return v
}

// delay returns the time until the next probe. A starting container is probed early, so that its clients need not wait for a
// whole interval, and less often the longer it takes.
func (v verdict) delay(c Check, now time.Time) time.Duration {
	if v.Status != api.HealthStarting {
		return c.Interval
	}
	delay := min(c.Interval, max(startingInterval, now.Sub(v.begun)/4))
	if untilCounted := v.countsFrom.Sub(now); untilCounted > 0 {
		return min(delay, untilCounted)
	}
	return delay
}
