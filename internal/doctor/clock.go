package doctor

import (
	"context"
	"time"

	"incusd/internal/peer"

	"incusd/internal/state"
)

// ClockOffsets asks all these members for the time, at the same time and within reportTimeout. It returns how far the
// clock of each member that answers is ahead of now. Members that refuse to report also return their time.
func ClockOffsets(ctx context.Context, to peer.Transports, members []*state.Member, now func() time.Time) []time.Duration {
	ctx, cancel := context.WithTimeout(ctx, reportTimeout)
	defer cancel()
	var out []time.Duration
	for _, result := range peer.All(members, func(m *state.Member) (examination, error) { return examinePeer(ctx, to(m), m, now), nil }) {
		if result.Value.clockKnown {
			out = append(out, result.Value.offset)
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
