package admininit_test

import (
	"net/http"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"incusd/api"
	"incusd/client/clienttest"
	"incusd/cmd/incus/internal/clitest"
	"incusd/cmd/incus/internal/preseed"
)

func wrap(text string, width int, separator string) string {
	var lines []string
	for line := range slices.Chunk([]byte(text), width) {
		lines = append(lines, string(line))
	}
	return strings.Join(lines, separator)
}

func TestWrappedTokenIsJoined(t *testing.T) {
	c := newFakeCluster(t)
	token := c.token.String()
	pastes := []string{
		wrap(token, 76, "\r\n"), wrap(token, 50, "\n\n"), wrap(token, len(token)-1, "\n"), "> " + wrap(token, 70, "\n> "),
		"“" + wrap(token, 60, "\n") + "”", "\"\n" + token + "\n\"",
	}
	for _, pasted := range pastes {
		for _, answers := range []string{"yes\n" + pasted, pasted, "Member server2 join token:\n" + pasted} {
			s := c.joiner(t)
			s.MustRun(t, "yes\n\nyes\n"+answers+"\nyes\nno\n", "admin", "init")
			if diff := cmp.Diff(c.put(nil), s.SentPut(t)); diff != "" {
				t.Errorf("%q: %s", answers, diff)
			}
		}
		for _, separator := range []string{" ", "\n"} {
			s := c.joiner(t)
			s.MustRun(t, "cluster:\n  enabled: true\n  cluster_token:"+separator+pasted+"\n  server_address: 192.0.2.7\n", "admin", "init", "--preseed")
			if diff := cmp.Diff(c.put(nil), s.SentPut(t)); diff != "" {
				t.Errorf("%q in a preseed: %s", pasted, diff)
			}
		}
	}
}

func TestCutTokenIsReported(t *testing.T) {
	c := newFakeCluster(t)
	token := c.token.String()
	const cut = "Invalid join token: it is cut off after 100 characters"
	s := c.joiner(t)
	if s.Run("yes\n\nyes\nyes\n"+token[:100]+"\nyes\nno\n", "admin", "init") || !strings.HasPrefix(s.Stderr.String(), cut) {
		t.Errorf("the dialogue says: %s", &s.Stderr)
	}
	file := "cluster:\n  enabled: true\n  cluster_token: " + wrap(token[:100], 60, "\n") + "\n  server_address: 192.0.2.7\n"
	if s.Run(file, "admin", "init", "--preseed") || !strings.HasPrefix(s.Stderr.String(), "Error: line 3: "+cut) {
		t.Errorf("the preseed gives: %s", &s.Stderr)
	}
	s.WantNoWrites(t)
	if !s.Run("yes\n\nyes\nyes\n"+token[:100]+"\n"+token+"\nyes\nno\n", "admin", "init") || !strings.HasPrefix(s.Stderr.String(), cut) {
		t.Errorf("with a second try: %s", &s.Stderr)
	}
}

// withAddressProblems makes the fake daemon find a problem with three addresses.
func withAddressProblems(s *clitest.Shell) *clitest.Shell {
	s.Handle("GET /internal/cluster/address-trial", func(w http.ResponseWriter, r *http.Request) {
		problem := map[string]string{
			"server1:8443": api.AddressLoopbackName, "203.0.113.9:8443": api.AddressNotLocal, "typo:8443": api.AddressUnusable,
		}[r.URL.Query().Get("address")]
		clienttest.Sync(w, api.AddressTrial{Problem: problem, Message: problem})
	})
	return s
}

func TestAddressIsCheckedAtItsQuestion(t *testing.T) {
	const rest = "no\n\nno\nno\nno\nno\n\nno\n"
	for _, tt := range []struct{ answers, cluster, core, stderr string }{
		{"typo\ntypo\n192.0.2.8\n", "192.0.2.8:8443", "192.0.2.8:8443", "unusable\nInvalid input, try again.\nunusable\n"},
		{"server1\n192.0.2.8\n", "192.0.2.8:8443", "192.0.2.8:8443", "loopback_name.\nEnter this server's IP address."},
		{"server1\nserver1\n", "server1:8443", "server1:8443", "loopback_name.\n"},
		{"server1\n", "server1:8443", "server1:8443", "Warning: loopback_name; all other servers must resolve"},
		{"203.0.113.9\n192.0.2.8\n", "192.0.2.8:8443", "192.0.2.8:8443", "not_local.\n"},
		{"203.0.113.9\n203.0.113.9\n", "203.0.113.9:8443", ":8443", "not_local.\n"},
		{"203.0.113.9\n", "", "", "Error: not_local\n"},
		{"typo\n", "", "", "Error: unusable\n"},
	} {
		s := withAddressProblems(clitest.Standalone(t, nil))
		if ok := s.Run("yes\n"+tt.answers+rest, "admin", "init"); ok != (tt.cluster != "") || !strings.HasPrefix(s.Stderr.String(), tt.stderr) {
			t.Errorf("%q: exit code %d: %s", tt.answers, s.ExitCode, &s.Stderr)
		} else if !ok {
			s.WantNoWrites(t)
		} else if got := s.Body(t, "PATCH /1.0"); got != `{"config":{"cluster.https_address":"`+tt.cluster+`","core.https_address":"`+tt.core+`"}}` {
			t.Errorf("%q: sent %s", tt.answers, got)
		}
	}
}

func TestJoinBehindNATListensOnAWildcard(t *testing.T) {
	c := newFakeCluster(t)
	s := withAddressProblems(c.joiner(t))
	if !s.Run("yes\n203.0.113.9\n203.0.113.9\nyes\n"+c.token.String()+"\nyes\nyes\n", "admin", "init") {
		t.Fatal(&s.Stderr)
	}
	_, printed, _ := strings.Cut(s.Stdout.String(), askPrint)
	again := c.joiner(t)
	again.MustRun(t, printed, "admin", "init", "--preseed")
	for _, s := range []*clitest.Shell{s, again} {
		if got := s.Body(t, "PATCH /1.0"); got != `{"config":{"core.https_address":":8443"}}` || s.SentPut(t).ServerAddress != "203.0.113.9:8443" {
			t.Errorf("sent %s and %+v", got, s.SentPut(t))
		}
	}
}

func TestRefusedJoinDoesNotLeaveTheWildcard(t *testing.T) {
	c := newFakeCluster(t)
	s := c.joiner(t)
	s.Refuse("PUT /1.0/cluster", http.StatusForbidden, "Join token has expired", nil)
	file := "config: {core.https_address: ':8443'}\ncluster: {enabled: true, server_address: 203.0.113.9, cluster_token: " + c.token.String() + "}"
	if s.Run(file, "admin", "init", "--preseed") || s.Body(t, "PATCH /1.0") != `{"config":{"core.https_address":""}}` {
		t.Errorf("requests: %q; %s", s.Lines(), &s.Stderr)
	}
}

func TestTokenInCloudInitDataIsLeftAlone(t *testing.T) {
	data := "cat <<EOF\n  cluster_token: " + newFakeCluster(t).token.String() + "\nEOF\nreboot\n"
	p, err := preseed.Parse([]byte("profiles:\n- name: p\n  config:\n    user.data: |\n      " + strings.ReplaceAll(data, "\n", "\n      ")))
	if err != nil || p.Profiles[0].Config["user.data"] != data {
		t.Errorf("got %+v, %v", p, err)
	}
}

// A member is asked for a token if another member is offline, because it may have to rejoin.
func TestDialogueReportsATokenOfAnotherCluster(t *testing.T) {
	c := newFakeCluster(t)
	for stale, want := range map[bool]string{
		false: "belongs to another cluster\nHint: to join another cluster, leave this one first: incus admin cluster disable",
		true:  "To give them up and join another cluster, see: incus admin cluster reset",
	} {
		s := c.joiner(t)
		s.Reply("GET /1.0", clitest.LoadJSON[api.Server](t, "server.json"))
		s.Reply("GET /internal/cluster/doctor", api.Diagnosis{Stale: stale, Members: []api.DiagnosedMember{{}}})
		if s.Run("yes\n\nyes\n"+c.token.String()+"\n", "admin", "init") || !strings.Contains(s.Stderr.String(), want) {
			t.Errorf("got %q, want %q", &s.Stderr, want)
		}
		s.WantNoWrites(t)
	}
}
