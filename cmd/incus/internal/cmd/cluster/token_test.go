package cluster_test

import (
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"incusd/api"
	"incusd/cmd/incus/internal/clitest"
)

func TestClusterAddPrintsTheToken(t *testing.T) {
	s := clitest.Clustered(t)
	for _, op := range clitest.LoadJSON[map[string][]api.Operation](t, "query-operations.out")["cancelled"] {
		s.ReplyAsync("POST /1.0/cluster/members", op) // the first token in the examples, which was revoked later
	}
	want := clitest.Golden(t, "cluster-add.out")
	if diff := cmp.Diff(want, s.MustRun(t, "", "cluster", "add", "goldA")); diff != "" {
		t.Error(diff)
	}
	s.WantRequests(t, "POST /1.0/cluster/members", "GET /internal/cluster/doctor")
	if body := s.Body(t, "POST /1.0/cluster/members"); body != `{"server_name":"goldA"}` {
		t.Errorf("sent %s", body)
	}
	_, token, _ := strings.Cut(want, "\n")
	for _, args := range []string{"cluster add goldA --quiet", "cluster add --name goldA -q", "cluster add local: --name goldA -q"} {
		if got := s.MustRun(t, "", strings.Fields(args)...); got != token {
			t.Errorf("%s: got %q", args, got)
		}
	}
	s.MustFail(t, "Error: No name for the new member\nHint: usage: incus cluster add [<remote>:]<name> [flags]\n", "", "cluster", "add")
}

func TestClusterAddDoesNotDiagnoseALargeCluster(t *testing.T) {
	s := clitest.Clustered(t)
	op := clitest.LoadJSON[map[string][]api.Operation](t, "query-operations.out")["cancelled"][0]
	op.Metadata["addresses"] = []string{"m1:8443", "m2:8443", "m3:8443", "m4:8443", "m5:8443", "m6:8443"}
	s.ReplyAsync("POST /1.0/cluster/members", op)
	s.MustRun(t, "", "cluster", "add", "goldA")
	s.WantRequests(t, "POST /1.0/cluster/members")
}

func TestListTokens(t *testing.T) {
	s := clitest.Clustered(t)
	s.Reply("GET /1.0/operations", map[string]any{})
	if diff := cmp.Diff(clitest.Golden(t, "cluster-list-tokens.empty.out"), s.MustRun(t, "", "cluster", "list-tokens")); diff != "" {
		t.Error(diff)
	}
	s.WantRequests(t, "GET /1.0/cluster", "GET /1.0/operations?project=default&recursion=1")
	if got := s.MustRun(t, "", "cluster", "list-tokens", "-f", "json"); got != "[]\n" {
		t.Errorf("got %q", got)
	}
	// The fixture lists its operations in arbitrary order.
	operations := clitest.LoadJSON[map[string][]api.Operation](t, "query-operations.out")["running"]
	operations[0].CreatedAt, operations[1].CreatedAt = operations[1].CreatedAt, operations[0].CreatedAt
	s.Reply("GET /1.0/operations", map[string]any{"running": operations})
	if diff := cmp.Diff(clitest.Golden(t, "cluster-list-tokens.yaml.out"), s.MustRun(t, "", "cluster", "list-tokens", "-f", "yaml")); diff != "" {
		t.Error(diff)
	}
}

func TestRevokeTokenDeletesItsOperation(t *testing.T) {
	s := clitest.Clustered(t)
	s.Reply("DELETE /1.0/operations/0560092f-d83c-439d-a9ae-61b652c6e64a", struct{}{})
	if got := s.MustRun(t, "", "cluster", "revoke-token", "goldA"); got != clitest.Golden(t, "cluster-revoke-token.out") {
		t.Errorf("got %q", got)
	}
	s.WantRequests(t, "GET /1.0/cluster", "GET /1.0/operations?project=default&recursion=1",
		"DELETE /1.0/operations/0560092f-d83c-439d-a9ae-61b652c6e64a")
	s.Reply("GET /1.0/operations", map[string]any{})
	s.MustFail(t, clitest.Golden(t, "cluster-revoke-token.again.err"), "", "cluster", "revoke-token", "goldA")
}

func TestTokenMissingFromAStaleListMayExist(t *testing.T) {
	s := clitest.Clustered(t)
	s.Handle("GET /1.0/operations", clitest.StaleResponse(map[string]any{}))
	for _, command := range []string{"cluster revoke-token goldA", "config trust revoke-token goldA"} {
		if s.Run("", strings.Fields(command)...) {
			t.Fatalf("%s succeeded", command)
		}
		if got := s.Stderr.String(); !strings.Contains(got, "Error: No quorum: this member cannot confirm that the object exists (No c") ||
			!strings.Contains(got, "Hint: "+api.NoQuorum.Hint()) {
			t.Errorf("%s: %s", command, got)
		}
	}
}
