package hosts

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"
)

func TestLostWritesNeedARestoreOrATakeover(t *testing.T) {
	second := func(s float64) time.Time { return time.Unix(0, int64(s*1e9)) }
	all, _ := parseAudit("audit|ok|1,2,3,4|1,2,3,4")
	takenOver := func(captured float64, diverged map[row]bool) episode {
		return episode{takeovers: []takeover{{instance: "db1", from: "m1", at: second(9), captured: second(captured), diverged: diverged}}}
	}
	shutDown := takenOver(2.5, all)
	shutDown.shutDown = "m1"
	restored := []*restore{{snapshot: second(2.5), period: period{second(5), second(6)}}}
	for _, tt := range []struct {
		name, audit string
		episode     episode
		restores    []*restore
		want        string
	}{
		{name: "no reason", audit: "1,2,3|1,2,3", want: "no takeover"},
		{name: "takeover", audit: "1,2|1,2", episode: takenOver(2.5, all), want: "<nil>"},
		{name: "round between two commits", audit: "1,2,3|1,2", episode: takenOver(2.5, all), want: "<nil>"},
		{name: "round is older than reported", audit: "1|1", episode: takenOver(2.5, all), want: "captured at"},
		{name: "two moments", audit: "1,2|1,2,3", episode: takenOver(2.5, all), want: "one moment"},
		{name: "no diverged copy", audit: "1,2|1,2", episode: takenOver(2.5, nil), want: "diverged copy"},
		{name: "clean shutdown", audit: "1,2|1,2", episode: shutDown, want: "shut down cleanly"},
		{name: "restore", audit: "1,2|1,2,3,4", restores: restored, want: "<nil>"},
		{name: "restore loses older writes", audit: "1|1,2,3,4", restores: restored, want: "write 2 on the root disk"},
		{name: "restore changes the volume", audit: "1,2|1,2", restores: restored, want: "write 3 on the custom volume"},
	} {
		db := &database{name: "db1", expected: map[row]period{}, restores: tt.restores}
		for n := 1; n <= 4; n++ {
			db.acknowledge(n, period{second(float64(n) - 0.1), second(float64(n))})
		}
		found, err := parseAudit("audit|ok|" + tt.audit)
		if err != nil {
			t.Fatal(err)
		}
		db.compare(found)
		if got := fmt.Sprint(tt.episode.explain(db, db.losses[0])); !strings.Contains(got, tt.want) {
			t.Errorf("%s: %s, want %q", tt.name, got, tt.want)
		}
	}
}

func TestFailedIntegrityCheckIsCorruption(t *testing.T) {
	for answer, corrupt := range map[string]bool{
		"audit|*** in database data ***":                                 true,
		"Parse error near line 1: database disk image is malformed (11)": true,
		"Runtime error near line 1: database or disk is full (13)":       false,
	} {
		if _, err := parseAudit(answer); err == nil || errors.Is(err, errCorrupt) != corrupt {
			t.Errorf("%s: %v", answer, err)
		}
	}
}

func TestBootsThatAreHeardAtOnceOverlap(t *testing.T) {
	heard := func(from, until int64) boot { return boot{period: period{time.Unix(from, 0), time.Unix(until, 0)}} }
	if err := checkOverlap([]boot{heard(1, 2), heard(3, 4), heard(5, 6)}); err != nil {
		t.Error(err)
	}
	if checkOverlap([]boot{heard(1, 4), heard(3, 5)}) == nil {
		t.Error("a container that has resumed after a takeover was not noticed")
	}
}

func TestBackupMustHaveTheWritesBeforeItsRequest(t *testing.T) {
	db := &database{expected: map[row]period{}}
	for n := range int64(3) {
		db.acknowledge(int(n+1), period{ended: time.Unix(2*n, 0)})
	}
	for audit, want := range map[string]string{"1,2|1,2": "[]", "1,2|1": "[write 2 on the custom volume]", "2|1,2": "[write 1 on the root disk]"} {
		found, _ := parseAudit("audit|ok|" + audit)
		if got := fmt.Sprint(db.missingFrom(&backup{requested: time.Unix(3, 0), found: found})); got != want {
			t.Errorf("%s lacks %s, want %s", audit, got, want)
		}
	}
}
