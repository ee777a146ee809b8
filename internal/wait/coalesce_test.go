package wait

import (
	"testing"
	"time"
)

func TestCoalescedDelaysEndTogetherAndNeverLater(t *testing.T) {
	base := time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)
	for offset := time.Duration(0); offset < 3*slot; offset += 7 * time.Millisecond {
		start := base.Add(offset)
		for _, delay := range []time.Duration{slot, 350 * time.Millisecond, time.Minute} {
			end := Coalesce(start, delay)
			if got := end.Sub(start); got > delay || got <= delay-slot || end.Sub(base)%slot != 0 {
				t.Fatalf("%v from the offset %v takes %v", delay, offset, got)
			}
		}
		if got := Coalesce(start, slot-1).Sub(start); got != slot-1 {
			t.Fatalf("a short delay takes %v", got)
		}
	}
}
