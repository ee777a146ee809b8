package instance_test

import (
	"io"
	"net/http"
	"strings"
	"testing"

	"incusd/api"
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

func TestLaunchWarnsThatASystemContainerCannotInstallSetuidFiles(t *testing.T) {
	s := clitest.WithCreatableInstance(t)
	system := api.Instance{Name: "c1", Project: "default"}
	system.Devices = map[string]api.ConfigMap{"srv": {"type": "disk", "source": "/srv", "security.setuid": "false"}}
	s.Reply("GET /1.0/instances/c1", system)
	requireNotice(t, s, "launch bb c1 --volume /srv:/data", "incus config device unset c1 srv security.setuid")
}
