package upgrade

import (
	"os"
	"strings"

	"incusd/test/internal/servers"
)

// checkBackupsAreRefused requires that an upgraded member refuses the repositories and keys that members of 0.3.0 would ignore.
func checkBackupsAreRefused(s *servers.Server) {
	s.T.Helper()
	repository := s.Dir + ".backups"
	for _, command := range []string{
		"backup repo add offsite " + repository,
		"config set a backups.schedule=@daily",
		"profile set default backups.keep=last=1",
		"create --empty saved -c backups.repository=offsite --target " + s.Name,
	} {
		said, err := s.Try(s.T.Context(), strings.Fields(command+" --verbose")...)
		if err == nil || !strings.Contains(said+err.Error(), "upgrade_unfinished") {
			s.T.Errorf("%s beside an older member: %v: %s", command, err, said)
		}
	}
	if _, err := os.Stat(repository); err == nil {
		s.T.Error("the refused repository was initialized")
	}
}
