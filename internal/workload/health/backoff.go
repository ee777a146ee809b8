package health

import "time"

const (
	// The delay before a restart doubles from minDelay to maxDelay.
	minDelay = time.Second
	maxDelay = 5 * time.Minute
	// stableTime is how long a container must work until its earlier restarts are forgotten.
	stableTime = 5 * time.Minute
)

// A backoff spaces out the automatic restarts of a container. The zero value is a container that has needed none.
type backoff struct {
	// count is the number of restarts, including those that have failed.
	count int
	cause string
	// due is the time of the pending restart; zero if there is none.
	due time.Time
	// worksSince is when the container became healthy or, without a check, was started. It is zero while the container does not work.
	worksSince time.Time
}

// at returns the backoff as it is at a time: a container that has worked for stableTime starts afresh.
func (b backoff) at(now time.Time) backoff {
	if !b.worksSince.IsZero() && now.Sub(b.worksSince) >= stableTime {
		return backoff{worksSince: b.worksSince}
	}
	return b
}

// afterFailure schedules a restart. A restart that was pending counts as failed.
func (b backoff) afterFailure(cause string, now time.Time) backoff {
	b = b.at(now).afterStart()
	delay := minDelay
	for n := 0; n < b.count && delay < maxDelay; n++ {
		delay *= 2
	}
	return backoff{count: b.count, cause: cause, due: now.Add(min(delay, maxDelay))}
}

// afterStart counts the pending restart, if there is one.
func (b backoff) afterStart() backoff {
	if b.due.IsZero() {
		return b
	}
	return backoff{count: b.count + 1, cause: b.cause}
}

// afterChange cancels a pending restart, because the running container has recovered or has another check. works says whether
// the container counts as working from now on.
func (b backoff) afterChange(works bool, now time.Time) backoff {
	b = b.at(now)
	b.due, b.worksSince = time.Time{}, time.Time{}
	if works {
		b.worksSince = now
	}
	return b
}
