package schedule

import (
	"strings"
	"testing"
	"time"
	_ "time/tzdata"

	"incusd/api"
)

// runs ticks through the minutes of a period as the scheduler does, and returns the times of the runs.
func runs(t *testing.T, text string, from time.Time, period time.Duration) string {
	t.Helper()
	s, err := ParseSchedule(text, "id")
	if err != nil {
		t.Fatal(err)
	}
	var all []string
	for last, now := from, from; now.Sub(from) < period; now = now.Add(time.Minute) {
		if s.Due(last, now) {
			last, all = now, append(all, now.Format("02 15:04 MST"))
		}
	}
	return strings.Join(all, ", ")
}

func TestScheduleRuns(t *testing.T) {
	berlin, err := time.LoadLocation("Europe/Berlin")
	if err != nil {
		t.Fatal(err)
	}
	spring, autumn := time.Date(2026, 3, 29, 1, 0, 0, 0, berlin), time.Date(2026, 10, 25, 1, 0, 0, 0, berlin)
	for _, c := range []struct {
		schedule string
		from     time.Time
		hours    time.Duration
		want     string
	}{
		{"30 2 * * *", spring, 26, "29 03:00 CEST, 30 02:30 CEST"},
		{"30 * * * *", spring, 2, "29 01:30 CET, 29 03:30 CEST"},
		{"30 2 * * *", autumn, 5, "25 02:30 CEST"},
		{"30 * * * *", autumn, 4, "25 01:30 CEST, 25 02:30 CEST, 25 02:30 CET, 25 03:30 CET"},
		{"0 6 26 * 7", autumn, 72, "25 06:00 CET, 26 06:00 CET"}, // either day field matches
		{"0 6 * * 5L, 0 7 L * *", autumn, 168, "30 06:00 CET, 31 07:00 CET"},
		{"0 */24 * * *", autumn, 49, "26 00:00 CET, 27 00:00 CET"},
		{"*/60 5-6/2 ? * ?", autumn, 24, "25 05:00 CET"},
		{"10/90,20-20/1 6 * */12,oct/3 mon-tue/7", autumn, 72, "26 06:10 CET, 26 06:20 CET"},
		{"0 6 0/5 * *", autumn, 168, "25 06:00 CET, 30 06:00 CET"},
		{"0 6 * * friL", autumn, 168, "30 06:00 CET"},
		{"0 6 * * 7/3", autumn, 168, "25 06:00 CET, 28 06:00 CET, 31 06:00 CET"},
		{"+5 6-7-8 * * jan", autumn, 72, "26 06:05 CET, 26 07:05 CET"},
		{"0 6 32W * 12L,1#6", autumn, 168, "30 06:00 CET"},
		{"0 6 26 * 8#1", autumn, 168, "26 06:00 CET"},
		{"0 6 * * 8#1, 0 24/99 * * *, 0 6 0/40 * *", autumn, 168, ""},
		{strings.Repeat("0-59/1,", 20) + "*/60 6 31 * *", autumn, 1, ""},
		{"@30minutes", spring, 1, "29 01:30 CET"},
		{"0 0 30 2 *", autumn, 25, ""}, // a common way to say never
		{"@startup, @never", autumn, 25, ""},
	} {
		if got := runs(t, c.schedule, c.from, c.hours*time.Hour); got != c.want {
			t.Errorf("%s: runs at %q, want %q", c.schedule, got, c.want)
		}
	}
	for alias, want := range map[string]int{"@hourly": 48, "@daily": 2, "@midnight": 2} {
		if got := runs(t, alias, time.Date(2026, 1, 1, 0, 0, 30, 0, time.UTC), 48*time.Hour); strings.Count(got, "UTC") != want {
			t.Errorf("%s runs at %s", alias, got)
		}
	}
}

func TestScheduleAfterAClockJump(t *testing.T) {
	s, _ := ParseSchedule("0 * * * *", "id")
	last := time.Date(2026, 1, 1, 12, 0, 0, 0, time.UTC)
	for jump, want := range map[time.Duration]bool{-time.Minute: false, -2 * time.Hour: false, -1000 * time.Hour: true, time.Minute: false, 100000 * time.Hour: true} {
		if got := s.Due(last, last.Add(jump)); got != want {
			t.Errorf("%v after the last run: due is %v", jump, got)
		}
	}
}

func TestInvalidSchedules(t *testing.T) {
	for _, text := range []string{"daily", "* * * *", "* * * * * *", "0 0-24/24 * * *", "0 x/24 * * *", "@every 1s", "TZ=UTC * * * *", "1,,2 * * * *", "@daily, ", "*/0 * * * *",
		"0 25/2 * * x", "0 5-99999999999999999999/2 * * *"} {
		if _, err := ParseSchedule(text, "id"); err == nil {
			t.Errorf("%q is accepted", text)
		}
	}
}

func TestExpressionThatMatchesNoDateIsNamed(t *testing.T) {
	for text, want := range map[string]string{
		"0 0 31 2 *": "0 0 31 2 *", "@daily, 0 0 31 4,6 *": "0 0 31 4,6 *", "0 0 29 2 *": "", "0 0 * 2 1#5": "", "0 0 31 2 1": "", "@never": "",
	} {
		if s, err := ParseSchedule(text, "id"); err != nil || s.Impossible != want {
			t.Errorf("%q has the impossible expression %q: %v", text, s.Impossible, err)
		}
	}
}

func TestName(t *testing.T) {
	now := time.Date(2026, 3, 4, 5, 6, 7, 0, time.UTC)
	for pattern, want := range map[string]string{
		"": "snap%d", "fixed": "fixed", "{{ creation_date|date:'2006-01-02_15-04-05' }}": "2026-03-04_05-06-07", `d{{creation_date.Format("0102")}}-%d`: "d0304-%d",
		"%d-%d": "", "a b": "", "{{ creation_date }}": "", "{{ 1/0 }}": "", "{{": "", "{{ unknown }}": "", `{% include "x" %}`: "", "{{ 1|ljust:9999 }}": "",
	} {
		if got, err := Name(pattern, now); got != want || (err == nil) != (want != "") {
			t.Errorf("%q yields %q, %v; want %q", pattern, got, err, want)
		}
	}
}

func TestExpiry(t *testing.T) {
	now := time.Date(2026, 3, 4, 5, 6, 7, 0, time.UTC)
	keys := map[string]string{"snapshots.expiry": "1d", "snapshots.expiry.manual": "0d"}
	scheduled, _ := Expiry(keys, false, now)
	manual, _ := Expiry(keys, true, now)
	if !scheduled.Equal(now.AddDate(0, 0, 1)) || !manual.IsZero() {
		t.Errorf("a scheduled snapshot expires at %v, and a manual one at %v", scheduled, manual)
	}
	delete(keys, "snapshots.expiry.manual")
	withoutSchedule, _ := Expiry(keys, true, now)
	keys["snapshots.schedule"] = "@daily"
	withSchedule, _ := Expiry(keys, true, now)
	if !withoutSchedule.Equal(scheduled) || !withSchedule.IsZero() {
		t.Errorf("a manual snapshot expires at %v, and beside a schedule at %v", withoutSchedule, withSchedule)
	}
}

func FuzzKeys(f *testing.F) {
	f.Add("*/5 0-23/2 1,15W,L JAN-mar sun#2, @daily")
	f.Add("{{ creation_date|date:'2006' }}-%d")
	f.Fuzz(func(t *testing.T, text string) {
		now := time.Date(2026, 3, 4, 5, 6, 7, 0, time.UTC)
		if s, err := ParseSchedule(text, "id"); err == nil && s.Due(now, now) {
			t.Errorf("%q is due again at once", text)
		}
		if name, err := Name(text, now); err == nil && api.ValidateName(strings.Replace(name, "%d", "1", 1)) != nil {
			t.Errorf("%q yields %q", text, name)
		}
	})
}
