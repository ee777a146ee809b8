package cli_test

import (
	"strings"
	"testing"

	"incusd/api"
	"incusd/cmd/incus/internal/cli"
	"incusd/cmd/incus/internal/clitest"
	"incusd/internal/shared/buildinfo"
)

func TestCommandThatNeedsANewerServerSaysSo(t *testing.T) {
	own := buildinfo.Version()
	unknownPath, unknownMethod := api.AsError(api.NotFound), api.AsError(api.NotImplemented)
	for name, tt := range map[string]struct {
		server, member string
		refusal        *api.Error
		want           string
	}{
		"unknown path":    {"0.3.0", "", unknownPath, "Error: The server is too old for this command: it runs 0.3.0, and this client is " + own},
		"unknown method":  {"0.3.0+5.g1a2b3c4", "", unknownMethod, "Error: The server is too old for this command"},
		"unnumbered":      {"0.0.0+unknown", "", unknownPath, "too old for this command: it runs an earlier release"},
		"forwarded":       {own, "0.3.0", unknownPath, "Error: The member node2 is too old for this command: it runs 0.3.0"},
		"refused feature": {"0.3.0", "", api.Errorf(api.NotImplemented, "ACLs are not supported"), "Hint: the server may be too old for this"},
		"unknown key":     {"0.3.0", "", api.Errorf(api.ConfigInvalid, "Unknown configuration key: x"), "Hint: the server may be too old for this"},
		"unknown option":  {"0.3.0", "", api.Errorf(api.BadRequest, `Invalid option "x"`), "Hint: the server may be too old for this"},
		"invalid value":   {"0.3.0", "", api.Errorf(api.BadRequest, "Invalid size"), "Error: Invalid size\nHint: correct"},
		"missing object":  {"0.3.0", "", api.Errorf(api.NotFound, "Network not found"), "Error: Network not found\nHint: check the name or path\n"},
		"current server":  {own, own, unknownPath, "Error: not found\n"},
		"newer server":    {"0.10.0", "", unknownPath, "Error: not found\n"},
	} {
		s := clitest.Clustered(t)
		s.Reply("GET /internal/build", api.ServerBuild{Version: tt.server})
		s.Reply("GET /internal/cluster/health", api.ClusterHealth{Members: []api.MemberHealth{{Name: "node2", Build: tt.member}}})
		s.Refuse("GET /1.0/networks/br0", tt.refusal.Status(), tt.refusal.Message, tt.refusal.Metadata())
		if s.Run("", "network", "show", "br0") || !strings.Contains(s.Stderr.String(), tt.want) {
			t.Errorf("%s: got %q, want %q", name, &s.Stderr, tt.want)
		}
		if s.Run("", "query", "/1.0/networks/br0") || strings.Contains(s.Stderr.String(), "too old") {
			t.Errorf("%s: a query got %q", name, &s.Stderr)
		}
	}
}

func TestOperationThatFailsForAnUnknownKeyNamesTheOldServer(t *testing.T) {
	s := clitest.Clustered(t)
	s.Reply("GET /internal/build", api.ServerBuild{Version: "0.3.0"})
	a := cli.New(s.System)
	a.Conn.Client = a.ConnectLocal()
	op := api.Operation{Err: "Unknown configuration key: x", Metadata: map[string]any{"reason": api.ConfigInvalid, "hint": "check it"}}
	failure, _ := op.Failure()
	a.Finish(t.Context(), failure)
	if got := s.Stderr.String(); !strings.Contains(got, "the server may be too old") {
		t.Errorf("got %q", got)
	}
}
