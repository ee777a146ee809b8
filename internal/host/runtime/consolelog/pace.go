package consolelog

import "time"

const (
	// maxRate is the sustained rate of a log, in bytes per second.
	maxRate = 4 << 20
	// burst is how far a log may be ahead of maxRate.
	burst = 2 * time.Second
	// minReadCost is the size in bytes that a smaller read counts as, because it takes as many system calls.
	minReadCost = 4 << 10
)

// A pacer limits the logger's CPU time and disk writes, which the container's own limits do not cover.
type pacer struct {
	// due is when the reads so far would end at maxRate.
	due time.Time
}

// delay returns the pause after a read of n bytes.
func (p *pacer) delay(now time.Time, n int) time.Duration {
	if p.due.Before(now) {
		p.due = now
	}
	p.due = p.due.Add(time.Duration(max(n, minReadCost)) * time.Second / maxRate)
	return max(0, p.due.Sub(now)-burst)
}
