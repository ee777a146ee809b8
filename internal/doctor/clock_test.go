package doctor

import (
	"testing"
	"time"
)

func TestClockOffsetLeavesOutTheTimeOfTheWork(t *testing.T) {
	at := func(ms int) time.Time { return time.UnixMilli(1_000_000 + int64(ms)) }
	ms := time.Millisecond
	for _, tt := range []struct {
		what                      string
		sent, received, answered  int
		took, offset, uncertainty time.Duration
	}{
		{"the same clock", 0, 720, 710, 700 * ms, 0, 10 * ms},
		{"ahead by a second", 0, 20, 1010, 0, time.Second, 10 * ms},
		{"behind by a second, working long", 0, 820, -190, 800 * ms, -time.Second, 10 * ms},
		{"a slow way there", 0, 100, 100, 0, 50 * ms, 50 * ms},
	} {
		offset, uncertainty := clockOffset(at(tt.sent), at(tt.received), at(tt.answered), tt.took)
		if offset != tt.offset || uncertainty != tt.uncertainty {
			t.Errorf("%s: %s ± %s, want %s ± %s", tt.what, offset, uncertainty, tt.offset, tt.uncertainty)
		}
	}
}
