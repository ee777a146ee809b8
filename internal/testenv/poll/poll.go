// Package poll lets a test wait for a condition. It works in real time and in the virtual time of a synctest bubble.
package poll

import (
	"errors"
	"testing"
	"time"
)

// The pause between two checks grows with the wait and with the cost of a check, so that polling leaves the CPU to the code
// under test.
const minPause, maxPause = 5 * time.Millisecond, 50 * time.Millisecond

// Until repeats check until it succeeds. After the timeout it returns the last error.
func Until(timeout time.Duration, check func() error) error {
	return repeat(minPause, maxPause, timeout, check)
}

// Every is Until with a fixed pause, for a check that is expensive or has an effect, or a wait that must end promptly.
func Every(pause, timeout time.Duration, check func() error) error {
	return repeat(pause, pause, timeout, check)
}

func repeat(shortest, longest, timeout time.Duration, check func() error) error {
	for start := time.Now(); ; {
		began := time.Now()
		err := check()
		if err == nil || began.Sub(start) >= timeout {
			return err
		}
		pause := min(max(shortest, time.Since(start)/100, 2*time.Since(began)), longest)
		time.Sleep(min(pause, timeout-time.Since(start)))
	}
}

// Throughout repeats check until d has passed, and returns its first error. The last check is at the end of d.
func Throughout(d time.Duration, check func() error) error {
	for end := time.Now().Add(d); ; time.Sleep(min(maxPause, time.Until(end))) {
		last := !time.Now().Before(end)
		if err := check(); err != nil || last {
			return err
		}
	}
}

// Require is Until for a condition without which the test cannot continue. what names the condition.
func Require(t testing.TB, timeout time.Duration, what string, check func() error) {
	t.Helper()
	if err := Until(timeout, check); err != nil {
		t.Fatalf("%s, within %v: %v", what, timeout, err)
	}
}

// True turns a predicate into a check.
func True(holds func() bool) func() error {
	return func() error {
		if !holds() {
			return errFalse
		}
		return nil
	}
}

var errFalse = errors.New("the condition is false")
