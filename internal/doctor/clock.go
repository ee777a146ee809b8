package doctor

import (
	"context"
	"time"

	"incusd/internal/base/wait"
	"incusd/internal/state"
)

// ClockOffsets asks all these members for the time, at the same time and within reportTimeout. It returns how far the
// clock of each member that answers is ahead of now. Members that refuse to report also return their time.
func (d *Doctor) ClockOffsets(ctx context.Context, members []*state.Member) []time.Duration {
	ctx, cancel := reportTimeout().Start(ctx, d.cfg.RoundTrip)
	defer cancel()
	var out []time.Duration
	for _, x := range wait.All(members, func(m *state.Member) examination { return d.examinePeer(ctx, m) }) {
		if x.clockKnown {
			out = append(out, x.offset)
		}
	}
	return out
}

// clockOffset estimates how far another clock is ahead of this one, as NTP does. This clock showed sent and received.
// The other clock showed answered, when it had worked on the answer for took.
func clockOffset(sent, received, answered time.Time, took time.Duration) (offset, uncertainty time.Duration) {
	there := answered.Add(-took).Sub(sent)
	back := answered.Sub(received)
	return (there + back) / 2, max(received.Sub(sent)-took, 0) / 2
}
