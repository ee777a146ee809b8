package poll

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestWaitEndsSoonAfterItsConditionOrExactlyAtItsTimeout(t *testing.T) {
	for _, tt := range []struct {
		holdsAfter, earliest, latest time.Duration
		fails                        bool
	}{
		{0, 0, 0, false},
		{time.Millisecond, time.Millisecond, minPause, false},
		{30 * time.Second, 30 * time.Second, 30*time.Second + maxPause, false},
		{time.Minute, time.Minute, time.Minute, false},
		{time.Minute + time.Nanosecond, time.Minute, time.Minute, true},
	} {
		synctest.Test(t, func(t *testing.T) {
			start := time.Now()
			err := Until(time.Minute, True(func() bool { return time.Since(start) >= tt.holdsAfter }))
			if took := time.Since(start); (err != nil) != tt.fails || took < tt.earliest || took > tt.latest {
				t.Errorf("a condition that holds after %v: got %v after %v", tt.holdsAfter, err, took)
			}
		})
	}
}

func TestEveryKeepsItsPause(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		checks := 0
		err := Every(time.Second, time.Minute, True(func() bool { checks++; return false }))
		if err == nil || checks != 61 {
			t.Errorf("got %v after %d checks", err, checks)
		}
	})
}

func TestThroughoutNoticesAFailureAtAnyTimeOfItsPeriod(t *testing.T) {
	for from, fails := range map[time.Duration]bool{0: true, time.Second: true, time.Minute: true, time.Minute + time.Nanosecond: false} {
		synctest.Test(t, func(t *testing.T) {
			start := time.Now()
			err := Throughout(time.Minute, True(func() bool { return time.Since(start) < from || time.Since(start) > from+maxPause }))
			if took := time.Since(start); (err != nil) != fails || took != min(from, time.Minute) {
				t.Errorf("a brief failure after %v: got %v after %v", from, err, took)
			}
		})
	}
}
