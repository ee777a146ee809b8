package instance_test

import (
	"io"
	"net/http"
	"strings"
	"testing"

	"incusd/client/clienttest"
	"incusd/cmd/incus/internal/clitest"
)

func TestLaunchAttachesAHostDirectoryOnAnOlderServer(t *testing.T) {
	s := clitest.WithCreatableInstance(t)
	s.Handle("POST /1.0/instances", func(w http.ResponseWriter, r *http.Request) {
		if body, _ := io.ReadAll(r.Body); !strings.Contains(string(body), "security.setuid") {
			clienttest.Async(w, clitest.SucceededTask("Creating instance"))
			return
		}
		clienttest.Error(w, http.StatusBadRequest, `Invalid device option "security.setuid"`, nil)
	})
	requireNotice(t, s, "launch bb c1 --volume /srv:/data", "can create setuid-root files in /srv")
}
