package doctor

import (
	"context"
	"net/http"
	"time"

	"incusd/internal/state"
)

// ClockOffsets asks all these members for the time, at the same time and within reportTimeout. It returns how far the
// clock of each member that answers is ahead of now. Members that refuse to report also return their time.
func ClockOffsets(
	ctx context.Context, peer func(*state.Member) http.RoundTripper, members []*state.Member, now func() time.Time,
) []time.Duration {
	ctx, cancel := context.WithTimeout(ctx, reportTimeout)
	defer cancel()
	answers := make(chan examination, len(members))
	for _, m := range members {
		go func() { answers <- examinePeer(ctx, peer(m), m, now) }()
	}
	var out []time.Duration
	for range members {
		if x := <-answers; x.clockKnown {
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
