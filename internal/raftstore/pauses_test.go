package raftstore

import (
	"testing"
	"time"
)

func TestPausesAreSampledOftenUntilNoKeptSampleIsLate(t *testing.T) {
	var schedule pauseSchedule
	for _, event := range []string{"the start", "a late sample"} {
		var elapsed time.Duration
		for range keptTimes {
			elapsed += schedule.interval()
			schedule.record(time.Millisecond)
		}
		if elapsed != answerAge {
			t.Errorf("after %s, the samples are replaced in %v, and the heartbeats in %v", event, elapsed, answerAge)
		}
		if got := schedule.interval(); got != idlePauseInterval {
			t.Errorf("%v after %s, the interval is %v", elapsed, event, got)
		}
		schedule.record(latePause)
	}
}
