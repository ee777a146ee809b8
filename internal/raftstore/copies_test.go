package raftstore

import (
	"testing"
	"time"
)

func TestLaterOfTwoProcessesThatTakeTurnsIsACopy(t *testing.T) {
	for name, test := range map[string]struct {
		answers []int64
		copied  int64
	}{
		"restarts":               {[]int64{1, 1, 2, 2, 3}, 0},
		"no mesh in between":     {[]int64{1, 0, 1}, 0},
		"the original was first": {[]int64{1, 2, 1}, 2},
		"the copy was first":     {[]int64{2, 1, 2}, 2},
	} {
		var c copies
		for _, process := range test.answers {
			c.observe("m", process, time.Now())
		}
		if got := c.known("m"); got != test.copied || c.observe("m", 1, time.Now()) {
			t.Errorf("%s: the copy is %d, want %d", name, got, test.copied)
		}
	}
}

func TestLateAnswerOfAnEndedProcessMakesNoCopy(t *testing.T) {
	var c copies
	beforeRestart := time.Now().Add(-time.Second)
	c.observe("m", 1, time.Now())
	c.observe("m", 2, time.Now())
	c.observe("m", 1, beforeRestart)
	if c.observe("m", 2, time.Now()) {
		t.Error("the restarted member is taken for a copy")
	}
}
