package warning_test

import (
	"strings"
	"testing"
	"time"

	"incusd/api"
	"incusd/cmd/incus/internal/clitest"
)

// withWarnings returns a clustered or standalone fake daemon with one warning of each status.
func withWarnings(t *testing.T, inCluster bool) *clitest.Shell {
	t.Helper()
	s := clitest.NewShell(t)
	server := api.Server{}
	server.Environment.ServerClustered = inCluster
	s.Reply("GET /1.0", server)
	var all []api.Warning
	for i, status := range []string{api.WarningNew, api.WarningAcknowledged, api.WarningResolved} {
		all = append(all, api.Warning{
			WarningPut: api.WarningPut{Status: status}, UUID: "w" + string(rune('1'+i)), Location: "node2", Type: "Offline cluster member", Count: 3, Severity: "low",
			FirstSeenAt: time.Date(2026, 1, 2, 3, 4, 0, 0, time.UTC), LastSeenAt: time.Date(2026, 1, 3, 3, 4, 0, 0, time.UTC), LastMessage: "no answer",
			EntityURL: "/1.0/cluster/members/node2",
		})
	}
	s.Reply("GET /1.0/warnings", all)
	s.Reply("GET /1.0/warnings/w1", all[0])
	return s
}

func TestWarningList(t *testing.T) {
	for _, test := range []struct {
		inCluster  bool
		args, want string
	}{
		{true, "-f csv,header", "UUID,TYPE,STATE,SEVERITY,COUNT,PROJECT,LOCATION,LAST SEEN\nw1,Offline cluster member,NEW,LOW,3,,node2,2026/01/03 03:04 UTC\n"},
		{false, "-f csv,header", "UUID,TYPE,STATE,SEVERITY,COUNT,PROJECT,LAST SEEN\nw1,Offline cluster member,NEW,LOW,3,,2026/01/03 03:04 UTC\n"},
		{true, "-f csv -a -c uSf", "w1,NEW,2026/01/02 03:04 UTC\nw2,ACKNOWLEDGED,2026/01/02 03:04 UTC\nw3,RESOLVED,2026/01/02 03:04 UTC\n"},
		{true, "-f csv -c u,L", "w1,node2\n"},
		{false, "-f csv --columns u --all", "w1\nw2\nw3\n"},
	} {
		s := withWarnings(t, test.inCluster)
		if got := s.MustRun(t, "", append([]string{"warning", "list"}, strings.Fields(test.args)...)...); got != test.want {
			t.Errorf("%s: got\n%s", test.args, got)
		}
	}
	s := withWarnings(t, false)
	s.MustFail(t, "Error: Can't specify column L when not clustered\n", "", "warning", "list", "-c", "uL")
	s.MustFail(t, "Error: Unknown column shorthand char 'x' in 'ux'\n", "", "warning", "list", "-c", "ux")
	s.Reply("GET /1.0/warnings", []api.Warning{})
	if got := s.MustRun(t, "", "warning", "ls", "-f", "json"); got != "[]\n" {
		t.Errorf("got %q", got)
	}
}

func TestWarningShow(t *testing.T) {
	const want = `status: new
uuid: w1
location: node2
project: ""
type: Offline cluster member
count: 3
first_seen_at: 2026-01-02T03:04:00Z
last_seen_at: 2026-01-03T03:04:00Z
last_message: no answer
severity: low
entity_url: /1.0/cluster/members/node2
`
	if got := withWarnings(t, true).MustRun(t, "", "warning", "show", "w1"); got != want {
		t.Errorf("got\n%s", got)
	}
}

func TestWarningAcknowledge(t *testing.T) {
	s := withWarnings(t, true)
	s.Reply("PUT /1.0/warnings/w1", struct{}{})
	if got := s.MustRun(t, "", "warning", "ack", "w1"); got != "" {
		t.Errorf("said %q", got)
	}
	if got := s.Body(t, "PUT /1.0/warnings/w1"); got != `{"status":"acknowledged"}` {
		t.Errorf("sent %s", got)
	}
	s.MustFail(t, "Error: Missing warning UUID\nHint: usage: incus warning acknowledge [<remote>:]<UUID> [flags]\n", "", "warning", "acknowledge", "local:")
}

func TestWarningDelete(t *testing.T) {
	s := withWarnings(t, true)
	for _, uuid := range []string{"w1", "w3"} {
		s.Reply("DELETE /1.0/warnings/"+uuid, struct{}{})
	}
	s.Refuse("DELETE /1.0/warnings/w2", 404, "Warning not found", api.ErrorMetadata{Reason: api.NotFound})
	// The other warning is still deleted.
	s.MustFail(t, "Error: Warning not found\n", "", "warning", "rm", "w2", "w1")
	s.WantRequests(t, "DELETE /1.0/warnings/w2", "DELETE /1.0/warnings/w1")
	// --all tolerates a warning that was deleted concurrently.
	s.MustRun(t, "", "warning", "delete", "--all")
	s.MustFail(t, "Error: --all cannot be used together with other arguments\n", "", "warning", "delete", "--all", "w1")
	if s.Run("", "warning", "delete") || !strings.Contains(s.Stderr.String(), "Invalid number of arguments") {
		t.Errorf("said %s", &s.Stderr)
	}
}
