package info_test

import (
	"strings"
	"testing"

	"incusd/api"
	"incusd/cmd/incus/internal/clitest"
)

func TestTargetNeedsACluster(t *testing.T) {
	s := clitest.Clustered(t)
	s.MustRun(t, "", "config", "get", "user.x", "--target", "node3")
	s.WantRequests(t, "GET /1.0", "GET /1.0?target=node3")
	clitest.Standalone(t, nil).MustFail(t, "Error: To use --target, the destination remote must be a cluster\n"+
		"Hint: form a cluster first: incus admin init, or incus cluster enable NAME\n", "", "info", "--target", "node3")
}

func TestInfoHidesSecrets(t *testing.T) {
	s := clitest.Standalone(t, api.ConfigMap{"user.api.token": "abc", "acme.eab.hmac": "x", "user.tokens": "3"})
	got := s.MustRun(t, "", "info")
	for _, line := range []string{"  user.api.token: SENSITIVE\n", "  acme.eab.hmac: SENSITIVE\n", "  user.tokens: \"3\"\n"} {
		if !strings.Contains(got, line) {
			t.Errorf("no %q in:\n%s", line, got)
		}
	}
	if got := s.MustRun(t, "", "info", "--show-sensitive"); !strings.Contains(got, "  user.api.token: abc\n") || !strings.Contains(got, "api_extensions: ") {
		t.Errorf("it is not the whole answer:\n%s", got)
	}
}
