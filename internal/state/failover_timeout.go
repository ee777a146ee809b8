package state

import (
	"strconv"
	"time"

	"incusd/internal/state/lease"
)

// Keys of the server that command version 4 introduced, both in seconds.
const (
	FailoverTimeout = "cluster.failover_timeout"
	FailoverGrace   = "cluster.failover_grace"

	defaultFailoverGrace = 5 * time.Minute
)

// FailoverTimeout returns the configured timeout. Each lease has its own, which its owner and holder adjust to this one.
func (v *View) FailoverTimeout() lease.Timeout {
	seconds, _ := strconv.Atoi(v.ConfigOf(FailoverTimeout)[FailoverTimeout])
	if timeout := lease.TimeoutOf(seconds); timeout.Valid() {
		return timeout
	}
	return lease.DefaultTimeout
}

// FailoverGrace returns how long a holder waits for an owner after a power failure of all members.
func (v *View) FailoverGrace() time.Duration {
	if seconds, err := strconv.ParseInt(v.ConfigOf(FailoverGrace)[FailoverGrace], 10, 32); err == nil {
		return time.Duration(seconds) * time.Second
	}
	return defaultFailoverGrace
}

// recordLongestTimeout maintains Cluster.LongestTimeout after a change of the configuration.
func (tx *transaction) recordLongestTimeout() {
	timeout := tx.view().FailoverTimeout()
	if c := clusterOf(tx.Txn); c.LongestTimeout.Less(timeout) {
		c.LongestTimeout = timeout
		clusterTable.put(tx, &c)
	}
}
