package profile_test

import (
	"strings"
	"testing"

	"incusd/cmd/incus/internal/clitest"
)

func TestInstanceProfilesAreChanged(t *testing.T) {
	for _, tt := range []struct{ args, stdout, profiles string }{
		{"add web1 large", "Profile large added to web1\n", `["default","large"]`},
		{"remove local:web1 default", "Profile default removed from web1\n", "[]"},
		{"assign web1 large,fast", "Profiles large,fast applied to web1\n", `["large","fast"]`},
		{"assign web1 large fast,slow", "Profiles large,fast,slow applied to web1\n", `["large","fast","slow"]`},
		{"apply web1 --no-profiles", "All profiles removed from web1\n", "[]"},
	} {
		s := clitest.WithConfiguredInstance(t)
		if got := s.MustRun(t, "", append([]string{"profile"}, strings.Fields(tt.args)...)...); got != tt.stdout {
			t.Errorf("%s: said %q", tt.args, got)
		}
		if body := s.Body(t, "PUT /1.0/instances/web1"); !strings.Contains(body, `"profiles":`+tt.profiles) {
			t.Errorf("%s: sent %s", tt.args, body)
		}
	}
	s := clitest.WithConfiguredInstance(t)
	s.MustFail(t, "Error: Profile large isn't currently applied to web1\n", "", "profile", "remove", "web1", "large")
	const either = "Error: Either profiles or --no-profiles must be given\nHint: usage: incus profile assign [<remote>:]<instance> <profile>... [flags]\n"
	s.MustFail(t, either, "", "profile", "assign", "web1")
	s.MustFail(t, either, "", "profile", "assign", "web1", "large", "--no-profiles")
	s.WantNoWrites(t)
}
