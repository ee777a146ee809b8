package wait

import (
	"testing"
	"time"
)

func TestCoalescedDelaysEndTogetherAndNeverLater(t *testing.T) {
	base := time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)
	for offset := time.Duration(0); offset < 3*slot; offset += 7 * time.Millisecond {
		start := base.Add(offset)
		for _, delay := range []time.Duration{slot, 1350 * time.Millisecond, time.Minute} {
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

func TestEqualIntervalsShareTheirTicksAndKeepTheirRate(t *testing.T) {
	base := time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)
	for _, delay := range []time.Duration{285 * time.Millisecond, 350 * time.Millisecond, time.Second} {
		period, shared := delay.Truncate(slot), Coalesce(base, delay)
		for offset := time.Duration(0); offset < 3*time.Second; offset += 7 * time.Millisecond {
			start := base.Add(offset)
			first := Coalesce(start, delay)
			if got := first.Sub(start); got <= 0 || got > delay || first.Sub(shared)%period != 0 {
				t.Fatalf("%v from the offset %v takes %v", delay, offset, got)
			}
			if got := Coalesce(first.Add(time.Millisecond), delay).Sub(first); got != period {
				t.Fatalf("%v is repeated after %v", delay, got)
			}
		}
	}
}
