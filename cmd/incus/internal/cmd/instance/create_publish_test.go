package instance_test

import (
	"slices"
	"strings"
	"testing"

	"incusd/api"
	"incusd/cmd/incus/internal/clitest"
)

const forwardsPath = "/1.0/networks/net0/forwards"

// withOverlay returns a fake daemon whose host has the address 192.0.2.1, and the overlay net0 without forwards.
func withOverlay(t *testing.T) *clitest.Shell {
	s := clitest.WithCreatableInstance(t)
	overlay := api.Network{Name: "net0", Managed: true, Type: "bridge"}
	overlay.Config = api.ConfigMap{"bridge.mode": "overlay"}
	s.Reply("GET /1.0/networks/net0", overlay)
	s.Reply("GET /1.0/networks", []api.Network{{Name: "lo", Type: "loopback"}})
	s.Reply("GET /1.0/networks/lo/state", api.NetworkState{Addresses: []api.NetworkStateAddress{{Address: "192.0.2.1"}}})
	for _, address := range []string{"192.0.2.1", "192.0.2.50", "2001:db8::50"} {
		s.Refuse("GET "+forwardsPath+"/"+address, 404, "Network forward not found", nil)
	}
	s.Reply("GET /1.0", map[string]any{"api_extensions": api.Extensions()})
	return s
}

func requireSent(t *testing.T, s *clitest.Shell, line string, want ...string) {
	t.Helper()
	for _, text := range want {
		if body := s.Body(t, line); !strings.Contains(body, text) {
			t.Errorf("%s has the body %s, want %s in it", line, body, text)
		}
	}
}

func requireRefusal(t *testing.T, s *clitest.Shell, command, want string) {
	t.Helper()
	s.Run("", strings.Fields(command)...)
	if s.ExitCode == 0 || !strings.Contains(s.Stderr.String(), want) {
		t.Errorf("%s: exit code %d and stderr %q, want %q in it", command, s.ExitCode, &s.Stderr, want)
	}
}

func TestLaunchSendsItsPortsAndVolumesInOneRequest(t *testing.T) {
	s := withOverlay(t)
	s.Reply("GET /1.0/storage-pools/fast/volumes/custom", []api.StorageVolume{{Name: "old"}})
	requireNotice(t, s, "launch bb c1 -n net0 --publish 192.0.2.50:80:8080 --publish [2001:DB8:0::50]:53-54:53-54/udp "+
		"--publish 192.0.2.1:22:22 --volume fast/old:/old --volume fast/new:/a --volume fast/new:/b --volume-size 1GiB", "")
	requireSent(t, s, "POST /1.0/instances", `"start":true`, `"new_volumes":[{"pool":"fast","name":"new","size":"1GiB"}]`,
		`{"network":"net0","listen_address":"192.0.2.50","protocol":"tcp","listen_port":"80","target_port":"8080"}`,
		`"listen_address":"2001:db8::50","protocol":"udp","listen_port":"53-54"`, "tcp:192.0.2.1:22", `"checked_proxies":["tcp-22"]`)
	if writes := slices.DeleteFunc(s.Lines(), func(line string) bool { return strings.HasPrefix(line, "GET ") }); len(writes) != 1 {
		t.Errorf("it sent %q", writes)
	}
}

func TestPublishRefusesBeforeAnythingIsCreated(t *testing.T) {
	s := withOverlay(t)
	requireRefusal(t, s, "launch bb c1 --publish 192.0.2.50:80:80", "incus network set incusbr0 bridge.mode=overlay")
	requireRefusal(t, s, "launch bb c1 -n net0 --publish 192.0.2.50:99999:80", "Invalid port")
	s.WantNoWrites(t)
}

func TestLaunchRefusesAServerThatWouldIgnoreAPart(t *testing.T) {
	s := withOverlay(t)
	s.Reply("GET /1.0", api.Server{})
	s.Reply("GET /1.0/storage-pools/fast/volumes/custom", []api.StorageVolume{{Name: "old"}})
	requireRefusal(t, s, "launch bb c1 -n net0 --publish 192.0.2.50:80:80", "in one operation")
	requireRefusal(t, s, "launch bb c1 --volume fast/new:/data", "in one operation")
	s.WantNoWrites(t)
	requireNotice(t, s, "launch bb c1 --volume fast/old:/data --publish 80:80", "")
}

func TestLaunchSaysWhatFailoverDoesNotCover(t *testing.T) {
	s := withOverlay(t)
	s.Reply("GET /1.0/instances/c1", api.Instance{Name: "c1", ExpandedConfig: api.ConfigMap{"replication.failover": "auto"}})
	s.Reply("GET /1.0/instances/c1/replica", api.Replica{})
	requireNotice(t, s, "launch bb c1 --publish 8080:80", "--publish ADDRESS:8080:80")
	s.Reply("GET /1.0/instances/c1/replica", api.Replica{Ineligible: "the instance is ephemeral"})
	requireNotice(t, s, "launch bb c1", "c1 is not protected by automatic failover: the instance is ephemeral")
}

func TestTenantWithoutForwardsPublishesByAProxyDevice(t *testing.T) {
	s := withOverlay(t)
	s.Reply("GET /1.0/networks", []api.Network{})
	s.Refuse("GET /1.0/projects/default", 403, "Permission denied", nil)
	requireNotice(t, s, "launch bb c1 -n net0 --publish 192.0.2.50:80:80", "")
	requireSent(t, s, "POST /1.0/instances", "tcp:192.0.2.50:80", `"checked_proxies":["tcp-80"]`)

	s = withOverlay(t)
	s.Reply("GET /1.0/networks", []api.Network{})
	s.Reply("GET /1.0/projects/default", api.Project{Name: "default"})
	requireNotice(t, s, "launch bb c1 -n net0 --publish 192.0.2.50:80:80", "")
	requireSent(t, s, "POST /1.0/instances", `"listen_address":"192.0.2.50"`)
}
