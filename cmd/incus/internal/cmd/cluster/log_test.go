package cluster

import (
	"testing"
	"time"

	"incusd/api"
	"incusd/cmd/incus/internal/cli"
)

func TestSinceAcceptsDatesAndDurations(t *testing.T) {
	now := time.Date(2026, 12, 24, 18, 0, 0, 0, time.FixedZone("CET", 3600))
	for text, want := range map[string]string{
		"90m": "2026-12-24 15:30:00", "-2h": "2026-12-24 15:00:00", "7d": "2026-12-17 17:00:00", "2026-12-01": "2026-11-30 23:00:00",
		"2026/12/01 10:30": "2026-12-01 09:30:00", "2026-12-01T10:30:00Z": "2026-12-01 10:30:00", "7": "", "01/02/2026": "",
	} {
		got, err := parseSince(text, now)
		if (err != nil) != (want == "") || err == nil && got.UTC().Format(time.DateTime) != want {
			t.Errorf("%q: %v, %v", text, got, err)
		}
	}
}

func TestLogEscapesUntrustedNames(t *testing.T) {
	a := &cli.App{System: &cli.System{Location: time.UTC}}
	got := formatLogEntry(a, api.AuditEntry{User: "a b", Address: "192.0.2.1", Action: "create", Object: "profiles/x\nroot", Keys: []string{"\x1b[2J"}, Result: "failure"})
	if want := `0001/01/01 00:00:00 UTC  failure  "a b"@192.0.2.1  create "profiles/x\nroot" keys="\x1b[2J"`; got != want {
		t.Errorf("got %s", got)
	}
}

func TestLogLineHasTheStartTheDurationAndTheFormerValues(t *testing.T) {
	a := &cli.App{System: &cli.System{Location: time.UTC}}
	began := time.Date(2026, 12, 24, 18, 0, 0, 0, time.UTC)
	got := formatLogEntry(a, api.AuditEntry{
		StartedAt: began, Time: began.Add(2 * time.Minute), User: "root", Member: "m1", Action: "update", Object: "instances/web",
		Keys: []string{"limits.cpu", "user.a"}, Former: map[string]string{"limits.cpu": "2"}, Result: "success",
	})
	if want := `2026/12/24 18:00:00 UTC  success  root@m1  update instances/web keys=limits.cpu,user.a former.limits.cpu=2 took=2m0s`; got != want {
		t.Errorf("got %s", got)
	}
}

func TestWordFindsEarlierActivityAndARenameUnderBothNames(t *testing.T) {
	for word, want := range map[string]string{"alpha": "124", "instances/beta": "23", "gamma": "123"} {
		got := ""
		for _, e := range entriesAbout([]api.AuditEntry{
			{ID: "1", Action: "create", Object: "instances/Alpha", LatestObject: "instances/gamma"},
			{ID: "2", Action: "rename", Object: "instances/Alpha", Detail: "beta", LatestObject: "instances/gamma"},
			{ID: "3", Action: "rename", Object: "instances/beta", Detail: "gamma", LatestObject: "instances/gamma"},
			{ID: "4", Action: "exec", Object: "instances/alpha", Detail: "gamma"},
		}, []string{word}) {
			got += e.ID
		}
		if got != want {
			t.Errorf("%s finds the entries %s, want %s", word, got, want)
		}
	}
}
