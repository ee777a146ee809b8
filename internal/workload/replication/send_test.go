package replication

import (
	"testing"
	"time"
)

func TestNextRoundIsAlignedAndLeavesAPause(t *testing.T) {
	base := time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)
	for _, c := range []struct{ now, took, want time.Duration }{
		{time.Second, time.Second, time.Minute},
		{40 * time.Second, 40 * time.Second, 2 * time.Minute},
		{time.Hour + time.Second, time.Hour, time.Hour + 2*time.Minute},
	} {
		if got := nextRound(base.Add(c.now), time.Minute, c.took).Sub(base); got != c.want {
			t.Errorf("after a round of %v that ends at %v, the next is at %v, want %v", c.took, c.now, got, c.want)
		}
	}
}
