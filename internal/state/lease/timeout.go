package lease

import "time"

// A Timeout is the number of seconds from an owner's failure to the takeover, from which all periods of the protocol derive.
// The zero value is DefaultTimeout, which has no other representation, so Timeouts can be compared for equality.
type Timeout int

const (
	DefaultTimeout Timeout = 0
	// MinTimeout has a Term that still outlasts an election or the replacement of a hung guard, and leaves four of ten
	// seconds to start the container.
	MinTimeout Timeout = 6
	// MaxTimeout keeps the wait after a manual promotion within the time that the request waits for the start.
	MaxTimeout Timeout = 180

	defaultSeconds = 23
	// minSilence keeps a busy host from provoking claims, and outlasts the election that follows the failure of a leader.
	minSilence = 2 * time.Second
	// maxRenewInterval also bounds how long a container stays frozen after a partition has ended.
	maxRenewInterval = 2 * time.Second
)

// TimeoutOf returns the Timeout of a number of seconds.
func TimeoutOf(seconds int) Timeout {
	if seconds == defaultSeconds {
		return DefaultTimeout
	}
	return Timeout(seconds)
}

// Duration returns the sum of Silence and Wait.
func (t Timeout) Duration() time.Duration {
	if t == DefaultTimeout {
		return defaultSeconds * time.Second
	}
	return time.Duration(t) * time.Second
}

// Valid reports whether t is in the allowed range.
func (t Timeout) Valid() bool {
	return t == DefaultTimeout || t >= MinTimeout && t <= MaxTimeout && t != defaultSeconds
}

// Less reports whether t is shorter than other. None of its periods is longer then.
func (t Timeout) Less(other Timeout) bool { return t.Duration() < other.Duration() }

// Shorter returns the shorter of two Timeouts.
func Shorter(a, b Timeout) Timeout {
	if a.Less(b) {
		return a
	}
	return b
}

// Silence is how long nobody must have heard an owner before the holder claims its instance; 5 s by default.
func (t Timeout) Silence() time.Duration { return max(t.Duration()*5/defaultSeconds, minSilence) }

// Wait is how long a claim must stand before the takeover; 18 s by default.
func (t Timeout) Wait() time.Duration { return t.Duration() - t.Silence() }

// Term is how long a renewal lasts, counted from before the owner asks for it; 15 s by default.
func (t Timeout) Term() time.Duration { return t.Wait() * 5 / 6 }

// RenewInterval is how often an owner renews; 2 s by default.
func (t Timeout) RenewInterval() time.Duration { return min(t.Term()*2/15, maxRenewInterval) }
