package raftstore

import (
	"testing"
	"time"
)

func TestRecentTimesForgetTheOldOnes(t *testing.T) {
	now, ms := time.Now(), time.Millisecond
	var w recentTimes
	if got := w.summary(now, timeAge); got != (Times{}) {
		t.Errorf("without any: %+v", got)
	}
	w.add(now.Add(-timeAge-time.Second), time.Hour)
	for i := range 100 {
		w.add(now.Add(-time.Second), time.Duration(i+1)*ms)
	}
	if want := (Times{Count: 100, P50: 50 * ms, P90: 90 * ms, P99: 99 * ms, Max: 100 * ms}); w.summary(now, timeAge) != want {
		t.Errorf("got %+v, want %+v", w.summary(now, timeAge), want)
	}
	for range keptTimes {
		w.add(now, 2*ms)
	}
	if want := (Times{Count: keptTimes, P50: 2 * ms, P90: 2 * ms, P99: 2 * ms, Max: 2 * ms}); w.summary(now, timeAge) != want {
		t.Errorf("got %+v, want %+v", w.summary(now, timeAge), want)
	}
}
