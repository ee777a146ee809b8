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

func TestTerminalShowsWhatEachWarningIsAbout(t *testing.T) {
	s := withWarnings(t, true)
	unhealthy := func(uuid, name string) api.Warning {
		return api.Warning{
			WarningPut: api.WarningPut{Status: api.WarningNew}, UUID: uuid, Type: "Instance unhealthy", Severity: "moderate",
			Location: "node2", EntityURL: "/1.0/instances/" + name, LastMessage: "The probe has failed: connection refused",
		}
	}
	s.Reply("GET /1.0/warnings", []api.Warning{unhealthy("0a0a0a0a-1", "web1"), unhealthy("1b1b1b1b-1", "web2")})
	piped := s.MustRun(t, "", "warning", "list")
	for _, width := range []int{80, 120} {
		s.UseTerminal(width)
		got := s.MustRun(t, "", "warning", "list")
		clitest.WantWidth(t, got, width)
		for _, want := range []string{"| 0a0a0a0a |", "web1", "web2", "refused"} {
			if !strings.Contains(got, want) {
				t.Errorf("no %q in\n%s", want, got)
			}
		}
		if got := s.MustRun(t, "", "warning", "list", "-f", "table"); got != piped {
			t.Errorf("an explicit format differs from a pipe:\n%s", got)
		}
	}
}

func TestObjectsOfWarningsAreNamed(t *testing.T) {
	s := withWarnings(t, true)
	for _, test := range []struct{ url, project, want string }{
		{"/1.0/instances/web", "default", "instance web"},
		{"/1.0/storage-pools/local/volumes/custom/data?project=shop&target=a", "shop", "volume data (project shop)"},
		{"/1.0/cluster/members/node2", "", "member node2"},
		{"/1.0/certificates/0123456789abcdef", "", "certificate 0123456789ab"},
		{"/1.0/others/x", "", "/1.0/others/x"},
		{"", "", ""},
		{"", "shop", "project shop"},
	} {
		s.Reply("GET /1.0/warnings", []api.Warning{{EntityURL: test.url, Project: test.project}})
		if got := s.MustRun(t, "", "warning", "list", "-a", "-c", "o", "-f", "csv"); got != test.want+"\n" {
			t.Errorf("%s: got %q", test.url, got)
		}
	}
}

func TestIDSelectsAWarningUnlessItIsAmbiguous(t *testing.T) {
	s := withWarnings(t, true)
	s.Reply("GET /1.0/warnings", []api.Warning{{UUID: "0a0a0a0a-1"}, {UUID: "1b1b1b1b-1"}, {UUID: "1b1b1b1b-2"}})
	const ambiguous = "Error: Several warnings have the ID 1b1b1b1b\nHint: use a UUID: 1b1b1b1b-1, 1b1b1b1b-2\n"
	s.MustFail(t, ambiguous, "", "warning", "rm", "1b1b1b1b")
	s.MustFail(t, "Error: Warning not found\n", "", "warning", "rm", "2c2c2c2c")
	s.WantNoWrites(t)
	s.Reply("PUT /1.0/warnings/0a0a0a0a-1", struct{}{})
	s.MustRun(t, "", "warning", "ack", "local:0a0a0a0a")
}

func TestWarningTestShowsTheReceiversAnswer(t *testing.T) {
	for want, result := range map[string]api.WebhookTest{
		"accepted the test message with 200 OK: ok\n":                            {Delivered: true, Status: 200, Answer: "ok"},
		"with 400 Bad Request: no_text\nHint: check the address":                 {Status: 400, Answer: "no_text"},
		"with 429 Too Many Requests\nHint: the receiver is busy":                 {Status: 429},
		"not reached the receiver: refused\nHint: check logging.ops.target.addr": {Error: "refused"},
	} {
		s := withWarnings(t, true)
		s.Reply("POST /1.0/webhooks/ops/test", result)
		s.Run("", "warning", "test", "ops", "--target", "node2")
		said, requests := s.Stdout.String()+s.Stderr.String(), strings.Join(s.Lines(), "\n")
		if !strings.Contains(said, want) || (s.ExitCode == 0) != result.Delivered || !strings.Contains(requests, "target=node2") {
			t.Errorf("%+v: exit code %d after %q: %s", result, s.ExitCode, requests, said)
		}
	}
}
