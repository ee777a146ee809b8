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
