package consolelog

import (
	"testing"
	"time"
)

func TestReadsArePacedAfterABurst(t *testing.T) {
	var pace pacer
	now := time.Now()
	for _, tt := range []struct {
		reads, size int
		want        time.Duration
	}{{256, 32 << 10, 0}, {1536, 32 << 10, 10 * time.Second}, {3072, 1, time.Second}} {
		now = now.Add(time.Hour)
		start := now
		for range tt.reads {
			now = now.Add(pace.delay(now, tt.size))
		}
		if got := now.Sub(start).Round(time.Millisecond); got != tt.want {
			t.Errorf("%d reads of %d bytes take %v, want %v", tt.reads, tt.size, got, tt.want)
		}
	}
}
