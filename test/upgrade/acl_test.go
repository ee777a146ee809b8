package upgrade

import (
	"strings"

	"incusd/test/internal/servers"
)

// checkACLsAreRefused requires that an upgraded member refuses the settings that members of 0.3.0 would not enforce.
func checkACLsAreRefused(s *servers.Server) {
	s.T.Helper()
	for _, command := range []string{
		"network acl create web",
		"network address-set create office",
		"network set ov0 security.isolated=true",
		"project set default restricted.networks.filtering=true",
		"profile device add default acl nic network=ov0 security.acls=web",
		"config device add a acl nic nictype=bridged parent=br9 security.acls=web",
	} {
		if said, err := s.Try(s.T.Context(), strings.Fields(command)...); err == nil || !strings.Contains(said+err.Error(), "upgrade") {
			s.T.Errorf("%s beside an older member: %v: %s", command, err, said)
		}
	}
}
