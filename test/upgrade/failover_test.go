package upgrade

import (
	"strings"

	"incusd/test/internal/binaries"
	"incusd/test/internal/servers"
)

// failoverSettings have the keys that 0.3.0 does not know. Its members would keep the default timeout, and could take over
// before the lease of an upgraded owner has expired.
var failoverSettings = []string{"cluster.failover_timeout=40", "cluster.failover_grace=60"}

// awaitProtected waits until the holder of each instance would take over from its owner.
func awaitProtected(s *servers.Server, instances ...string) {
	s.T.Helper()
	for _, name := range instances {
		servers.Await(s.T, `(?m)^failover: protected$`, func() string { return s.Incus("replica", "show", name) })
	}
}

// requireFailoverKeysRefused requires that no member of a mixed cluster accepts or stores failoverSettings while
// leader leads. A leader of 0.3.0 can decode the command, so it would commit whatever an upgraded member proposes.
func requireFailoverKeysRefused(members []*servers.Server, leader *servers.Server) {
	t := leader.T
	t.Helper()
	makeLeader(leader)
	for _, setting := range failoverSettings {
		key, _, _ := strings.Cut(setting, "=")
		for _, s := range members {
			want := key // a member of 0.3.0 names the unknown key
			if s.Bin == binaries.Dir {
				want = "upgrade_unfinished"
			}
			if output, err := s.Try(t.Context(), "config", "set", setting, "--verbose"); err == nil || !strings.Contains(output, want) {
				t.Errorf("setting %s on %s: %q, want an error with %s", setting, s.Name, output, want)
			}
			if config := s.Incus("config", "show"); strings.Contains(config, key) {
				t.Errorf("%s has stored %s:\n%s", s.Name, key, config)
			}
		}
	}
}
