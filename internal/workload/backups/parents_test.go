package backups

import (
	"strconv"
	"testing"
	"time"
)

func TestBackupHasAParentOnlyWithinOneHistoryAndOneWeek(t *testing.T) {
	const day = 24 * time.Hour
	var p parents
	start := time.Now()
	for n, step := range []struct {
		why, subject, repository, history string
		at                                time.Duration
		want                              string // the number of a step
	}{
		{"a new daemon trusts no backup", "a", "r", "h", 0, ""},
		{"the next backup", "a", "r", "h", day, "0"},
		{"another subject", "b", "r", "h", day, ""},
		{"another repository", "a", "other", "h", day, ""},
		{"the sixth day", "a", "r", "h", 6 * day, "1"},
		{"a week after the last full read", "a", "r", "h", 7 * day, ""},
		{"the day after", "a", "r", "h", 8 * day, "5"},
		{"a restored volume", "a", "r", "restored", 9 * day, ""},
		{"the clock was set back", "a", "r", "restored", 2 * day, ""},
	} {
		series := p.choose(step.subject, step.repository, step.history, start.Add(step.at))
		if series.snapshot != step.want {
			t.Errorf("%s: the parent is %q, want %q", step.why, series.snapshot, step.want)
		}
		p.advance(series, strconv.Itoa(n))
	}
}
