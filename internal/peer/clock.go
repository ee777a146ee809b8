package peer

import (
	"context"
	"net/http"
	"slices"
	"time"

	"incusd/internal/base/collect"
	"incusd/internal/base/wait"
	"incusd/internal/state"
)

// maxClockSkew is how far the members' clocks may differ when data expire.
const maxClockSkew = time.Hour

// ClockAgrees reports whether at least half of the responding members agree with the clock of the member self.
func ClockAgrees(ctx context.Context, view *state.View, self string, to Transports, now func() time.Time) bool {
	same, other := 0, 0
	for _, offset := range knownOffsets(ctx, view.Members(), self, to, now) {
		if offset.Abs() < maxClockSkew {
			same++
		} else {
			other++
		}
	}
	return same >= other
}

// HostClocksWithin reports whether the clocks of all responding hosts differ from that of the member self by less than limit.
func HostClocksWithin(ctx context.Context, view *state.View, self string, to Transports, now func() time.Time, limit time.Duration) bool {
	return !slices.ContainsFunc(knownOffsets(ctx, view.Hosts(), self, to, now), func(offset time.Duration) bool { return offset.Abs() >= limit })
}

// knownOffsets returns the clock offsets of the other members that respond.
func knownOffsets(ctx context.Context, members []*state.Member, self string, to Transports, now func() time.Time) []time.Duration {
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	others := collect.Filter(members, func(m *state.Member) bool { return m.ID != self && !m.Offline })
	offsets := wait.All(others, func(m *state.Member) time.Duration { return offsetOf(ctx, to(m), m, now) })
	return slices.DeleteFunc(offsets, func(offset time.Duration) bool { return offset == unknownOffset })
}

// unknownOffset is that of a member that does not answer.
const unknownOffset = time.Duration(-1 << 63)

// offsetOf returns how far the clock of another member is ahead, to the second.
func offsetOf(ctx context.Context, via http.RoundTripper, m *state.Member, now func() time.Time) time.Duration {
	r, err := http.NewRequestWithContext(ctx, http.MethodGet, "https://"+m.Address+"/", nil)
	if err != nil {
		return unknownOffset
	}
	answer, err := via.RoundTrip(r)
	if err != nil {
		return unknownOffset
	}
	answer.Body.Close()
	theirs, err := http.ParseTime(answer.Header.Get("Date"))
	if err != nil {
		return unknownOffset
	}
	return theirs.Sub(now())
}
