package clustertest

import (
	"testing/synctest"
	"time"

	"incusd/internal/testenv/poll"
)

// Eventually waits until check succeeds. After the cluster's Timeout, it fails the test with the last error.
func (c *Cluster) Eventually(what string, check func() error) {
	c.T.Helper()
	poll.Require(c.T, c.timeout(), what, check)
}

// EventuallyWithin is Eventually with a timeout of its own.
func (c *Cluster) EventuallyWithin(timeout time.Duration, what string, check func() error) {
	c.T.Helper()
	poll.Require(c.T, timeout, what, check)
}

// Consistently requires that check succeeds from now until d has passed.
func (c *Cluster) Consistently(d time.Duration, what string, check func() error) {
	c.T.Helper()
	start := time.Now()
	if err := poll.Throughout(d, check); err != nil {
		c.T.Fatalf("%s, for %v: after %v: %v", what, d, time.Since(start), err)
	}
}

// Settles requires that check succeeds within d, and keeps succeeding for the rest of d.
func (c *Cluster) Settles(d time.Duration, what string, check func() error) {
	c.T.Helper()
	end := time.Now().Add(d)
	c.EventuallyWithin(d, what, check)
	c.Consistently(time.Until(end), what, check)
}

// Advance moves the virtual clock forward, and returns when the members have done all that is due by then. It is for a duration
// that is part of the scenario, such as a schedule, an expiry or the length of a fault. It panics in real time.
func (c *Cluster) Advance(d time.Duration) {
	time.Sleep(d)
	synctest.Wait()
}
