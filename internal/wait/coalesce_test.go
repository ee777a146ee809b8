package wait

import (
	"testing"
	"time"
)

func TestCoalescedDelaysEndTogetherAndNeverLater(t *testing.T) {
	for _, base := range []time.Time{origin, origin.Add(-time.Hour)} { // the clock of a test may be before the origin
		for offset := time.Duration(0); offset < 3*slot; offset += 7 * time.Millisecond {
			start := base.Add(offset)
			for _, delay := range []time.Duration{slot, 350 * time.Millisecond, time.Minute} {
				end := Coalesce(start, delay)
				if got := end.Sub(start); got > delay || got <= delay-slot || end.Sub(origin)%slot != 0 {
					t.Fatalf("%v from %v after the origin takes %v", delay, start.Sub(origin), got)
				}
			}
			if got := Coalesce(start, slot-1).Sub(start); got != slot-1 {
				t.Fatalf("a short delay takes %v", got)
			}
		}
	}
}
