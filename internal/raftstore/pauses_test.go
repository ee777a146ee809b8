package raftstore

import (
	"testing"
	"time"
)

func TestPausesAreSampledOftenUntilNoKeptSampleIsLate(t *testing.T) {
	var schedule pauseSchedule
	now := time.Unix(1e9, 0)
	sample := func(count int) time.Duration {
		began := now
		for range count {
			now = schedule.next(now)
			schedule.record(time.Millisecond)
		}
		return now.Sub(began)
	}
	for _, event := range []string{"the start", "a late sample"} {
		if took := sample(keptTimes); took != answerAge {
			t.Errorf("after %s, the samples are replaced in %v, and the heartbeats in %v", event, took, answerAge)
		}
		if took := sample(120); took < 29*time.Second || took > 30*time.Second {
			t.Errorf("long after %s, 120 samples take %v", event, took)
		}
		schedule.record(latePause)
	}
}

func TestPeriodicStallCannotHideBetweenIdleSamples(t *testing.T) {
	const stall, period = 280 * time.Millisecond, 2 * idlePauseInterval
	began := time.Unix(1e9, 0)
	for phase := time.Duration(0); phase < period; phase += 10 * time.Millisecond {
		schedule := pauseSchedule{punctual: keptTimes}
		for now := began; schedule.punctual > 0; {
			now = schedule.next(now)
			schedule.record(max(0, stall-(now.Sub(began)+phase)%period))
			if now.Sub(began) > 3*time.Second {
				t.Fatalf("a stall with the phase %v is not noticed", phase)
			}
		}
	}
}

func TestPauseOfTheProcessDoesNotCountForAWrite(t *testing.T) {
	const ms = time.Millisecond
	stopped := time.Now()
	for name, write := range map[string]struct{ ended, took, want time.Duration }{
		"before":     {-10 * ms, 300 * ms, 300 * ms},
		"around":     {401 * ms, 403 * ms, 3 * ms},
		"still slow": {900 * ms, 1000 * ms, 600 * ms},
		"after":      {800 * ms, 300 * ms, 300 * ms},
	} {
		var writes recentTimes
		writes.add(stopped.Add(write.ended), write.took)
		writes.discount(stopped, stopped.Add(400*ms))
		if got := writes.summary(stopped.Add(time.Second), time.Minute).Max; got != write.want {
			t.Errorf("%s: %s, want %s", name, got, write.want)
		}
	}
}
