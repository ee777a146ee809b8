package peer

import (
	"context"
	"net/http"
	"time"

	"incusd/internal/state"
)

// maxClockSkew is how far the members' clocks may differ when data expire.
const maxClockSkew = time.Hour

// ClockAgrees reports whether at least half of the responding members agree with the clock of the member self.
func ClockAgrees(ctx context.Context, view *state.View, self string, to func(*state.Member) http.RoundTripper, now func() time.Time) bool {
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	offsets := make(chan time.Duration)
	asked := 0
	for _, m := range view.Members() {
		if m.ID == self || m.Offline {
			continue
		}
		asked++
		go func() { offsets <- offsetOf(ctx, to(m), m, now) }()
	}
	same, other := 0, 0
	for range asked {
		switch offset := <-offsets; {
		case offset == unknownOffset:
		case offset.Abs() < maxClockSkew:
			same++
		default:
			other++
		}
	}
	return same >= other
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
