package members_test

import (
	"strings"
	"testing"

	"incusd/api"
	"incusd/internal/clustertest"
	"incusd/internal/clustertest/fixture"
)

func requireHint(t *testing.T, err error, text string) {
	t.Helper()
	if err == nil {
		t.Fatal("no error")
	}
	if hint := api.AsError(err).NextStep(); !strings.Contains(hint, text) {
		t.Fatalf("the hint of %q is %q, want %q in it", err, hint, text)
	}
}

// Each case follows the hint, and then joins with the same token.
func TestTokenOfAnotherClusterIsReportedWithAStepThatWorks(t *testing.T) {
	t.Parallel()
	disable := func(s *clustertest.Server) error {
		return s.Do(s.C.Context(), "PUT", "/1.0/cluster", api.ClusterPut{}, nil)
	}
	reset := func(s *clustertest.Server) error {
		return s.Do(s.C.Context(), "POST", "/internal/cluster/reset?force=true", nil, nil)
	}
	for name, tt := range map[string]struct {
		others, stopped int
		hint            string
		follow          func(*clustertest.Server) error
	}{
		"only member": {0, 0, "incus admin cluster disable", disable},
		"one of two":  {1, 0, "incus admin cluster disable", disable},
		"no quorum":   {2, 2, "incus admin cluster reset --force", reset},
	} {
		t.Run(name, func(t *testing.T) {
			fixture.Virtual(t, func(t *testing.T) {
				c := clustertest.New(t, 1)
				wanted, stray := c.Leader(), c.AddServer()
				stray.MustBootstrap()
				for range tt.others {
					c.AddServer().MustJoin(stray)
				}
				c.Eventually("the members vote", func() error {
					if tt.stopped > 0 && len(stray.Voters()) < 3 {
						return api.NoQuorum
					}
					return nil
				})
				for _, s := range c.Servers()[2:][:tt.stopped] {
					s.Kill()
				}
				token := wanted.MustToken(stray.Host)
				err := stray.Join(c.Context(), token)
				fixture.RequireMentions(t, err, "another cluster")
				requireHint(t, err, tt.hint)
				fixture.Must(t, tt.follow(stray))
				fixture.Must(t, stray.Join(c.Context(), token))

				// The member's own token, and another one of its cluster.
				requireHint(t, stray.Join(c.Context(), token), "nothing to do")
				requireHint(t, stray.Join(c.Context(), wanted.MustToken("next")), "nothing to do")
			})
		})
	}
}
