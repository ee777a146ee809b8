package root_test

import (
	"encoding/json"
	"strings"
	"testing"

	"incusd/api"
	"incusd/cmd/incus/internal/clitest"
)

// withWideLists returns a cluster whose lists have realistic widths.
func withWideLists(t *testing.T) *clitest.Shell {
	s := clitest.Clustered(t)
	s.Env["INCUS_CONF"] = t.TempDir()
	s.Reply("GET /1.0/projects", []api.Project{{Name: "default", ProjectPut: api.ProjectPut{Description: "Default Incus project"}}})
	s.Reply("GET /1.0/backup-repositories", json.RawMessage(`[{"name": "offsite",
		"url": "s3:https://s3.eu-central-1.example.org/backups-of-the-cluster"}]`))
	s.Reply("GET /1.0/images", json.RawMessage(`[{"fingerprint": "c10598d397b62604", "aliases": [{"name": "debian/13"}],
		"architecture": "x86_64", "type": "container", "size": 110000000, "uploaded_at": "2026-01-02T03:04:00Z",
		"properties": {"description": "Debian trixie amd64 (20260101_05:24)"}}]`))
	s.Reply("GET /1.0/instances", json.RawMessage(`[{"name": "web1", "status": "Running", "status_code": 103, "type": "container",
		"location": "node1", "state": {"network": {"eth0": {"addresses": [{"family": "inet", "address": "10.158.204.117"},
		{"family": "inet6", "address": "fd42:4c81:5770:1eaf:1266:6aff:fe12:3456"}]}}}}]`))
	return s
}

func TestListsFitTheTerminal(t *testing.T) {
	s := withWideLists(t)
	for args, want := range map[string]string{
		"cluster list": "| ONLINE ", "list": "| 10.158.204.117 ", "image list": "| c10598d397b6 ", "project list": "| default ",
		"backup repo list": "| offsite ", "remote list": "| images ", "operation list": "| RUNNING ",
	} {
		for _, width := range []int{80, 120} {
			s.UseTerminal(width)
			got := s.MustRun(t, "", strings.Fields(args)...)
			clitest.WantWidth(t, got, width)
			if !strings.Contains(got, want) {
				t.Errorf("%s at %d columns: no %q in\n%s", args, width, want, got)
			}
		}
	}
}

func TestChosenLayoutsIgnoreTheTerminal(t *testing.T) {
	s := withWideLists(t)
	wantSame := func(args string, width int) {
		t.Helper()
		s.UseTerminal(width)
		got := s.MustRun(t, "", strings.Fields(args)...)
		s.System.StdoutIsTerminal = false
		if piped := s.MustRun(t, "", strings.Fields(args)...); got != piped {
			t.Errorf("%s: the terminal has\n%sand a pipe has\n%s", args, got, piped)
		}
	}
	for _, args := range []string{
		"cluster list -f table", "cluster list -f compact", "cluster list -c nurafdsm", "list -f table", "list -c ns46tSL", "list --fast",
	} {
		wantSame(args, 40)
	}
	wantSame("cluster list", 0) // a terminal without a size
	s.MustRun(t, "", "default", "set", "list_format=table")
	wantSame("cluster list", 40)
}

func TestJoinTokenStaysInOnePieceOnATerminal(t *testing.T) {
	s := clitest.Clustered(t)
	token := strings.Fields(s.MustRun(t, "", "cluster", "list-tokens", "-c", "t", "-f", "csv"))[0]
	s.UseTerminal(80)
	if got := s.MustRun(t, "", "cluster", "list-tokens"); !strings.Contains(got, " "+token+"\n") {
		t.Errorf("got\n%s", got)
	}
}
