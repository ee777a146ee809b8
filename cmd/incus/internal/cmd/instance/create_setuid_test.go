package instance_test

import (
	"strings"
	"testing"

	"incusd/api"
	"incusd/cmd/incus/internal/clitest"
)

func TestLaunchAttachesAHostDirectoryOnAnOlderServer(t *testing.T) {
	s := clitest.WithCreatableInstance(t)
	requireNotice(t, s, "launch bb c1 --volume /srv:/data", "can create setuid-root files in /srv")
	if body := s.Body(t, "POST /1.0/instances"); strings.Contains(body, "security.setuid") {
		t.Errorf("it sent %s", body)
	}
}

func TestLaunchWarnsThatASystemContainerCannotInstallSetuidFiles(t *testing.T) {
	s := clitest.WithCreatableInstance(t)
	s.Reply("GET /1.0", map[string]any{"api_extensions": api.Extensions()})
	system := api.Instance{Name: "c1", Project: "default"}
	system.Devices = map[string]api.ConfigMap{"srv": {"type": "disk", "source": "/srv", "security.setuid": "false"}}
	s.Reply("GET /1.0/instances/c1", system)
	requireNotice(t, s, "launch bb c1 --volume /srv:/data", "incus config device unset c1 srv security.setuid")
	if body := s.Body(t, "POST /1.0/instances"); !strings.Contains(body, `"security.setuid":"false"`) {
		t.Errorf("it sent %s", body)
	}
}
