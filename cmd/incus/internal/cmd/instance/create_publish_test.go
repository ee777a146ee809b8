package instance_test

import (
	"net/http"
	"slices"
	"strings"
	"testing"

	"incusd/api"
	"incusd/client/clienttest"
	"incusd/cmd/incus/internal/clitest"
)

const (
	forwardsPath = "/1.0/networks/net0/forwards"
	forwardPath  = forwardsPath + "/192.0.2.50"
)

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
	s.Reply("POST "+forwardsPath, nil)
	s.Reply("PUT "+forwardPath, nil)
	s.Reply("DELETE "+forwardPath, nil)
	s.ReplyAsync("PUT /1.0/instances/c1/state", clitest.SucceededTask("Starting instance"))
	s.ReplyAsync("DELETE /1.0/instances/c1", clitest.SucceededTask("Deleting instance"))
	return s
}

// forwardTo returns a forward whose TCP ports 80 to 82 lead to an instance, or to a deleted one if the name is empty.
func forwardTo(instance string) api.NetworkForward {
	f := api.NetworkForward{ListenAddress: "192.0.2.50", DeadTargets: []string{"10.0.0.2"}}
	f.Ports = []api.NetworkForwardPort{{Protocol: "tcp", ListenPort: "80-82", TargetAddress: "10.0.0.2"}}
	if instance != "" {
		f.DeadTargets, f.TargetInstances = nil, map[string]string{"10.0.0.2": "/1.0/instances/" + instance + "?project=default"}
	}
	return f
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

func TestPublishCreatesAForwardForAnAddressOfNoHost(t *testing.T) {
	s := withOverlay(t)
	requireNotice(t, s, "launch bb c1 -n net0 --publish 192.0.2.50:80:8080 "+
		"--publish 192.0.2.50:53-54:53-54/udp --publish 192.0.2.1:22:22", "")
	requireSent(t, s, "POST "+forwardsPath, `"tcp","listen_port":"80","target_port":"8080","target_address":"c1"`,
		`"udp","listen_port":"53-54"`)
	if body := s.Body(t, "POST /1.0/instances"); strings.Contains(body, "192.0.2.50") || !strings.Contains(body, "tcp:192.0.2.1:22") {
		t.Errorf("the instance is %s", body)
	}
	s = withOverlay(t)
	requireNotice(t, s, "create bb c1 -n net0 --publish [2001:DB8:0::50]:80:80", "")
	requireSent(t, s, "POST "+forwardsPath, `"listen_address":"2001:db8::50"`)
}

func TestPublishRefusesBeforeAnythingIsCreated(t *testing.T) {
	s := withOverlay(t)
	requireRefusal(t, s, "launch bb c1 --publish 192.0.2.50:80:80", "incus network set incusbr0 bridge.mode=overlay")
	requireRefusal(t, s, "launch bb c1 -n net0 --publish 192.0.2.50:99999:80", "Invalid port")
	taken := forwardTo("web")
	s.Reply("GET "+forwardPath, taken)
	requireRefusal(t, s, "launch bb c1 -n net0 --publish 192.0.2.50:81:80", "leads it to web")
	taken.Ports, taken.Config = nil, api.ConfigMap{api.ForwardTargetKey: "10.0.0.2"}
	s.Reply("GET "+forwardPath, taken)
	requireRefusal(t, s, "launch bb c1 -n net0 --publish 192.0.2.50:443:443", "leads it to web")
	s.WantNoWrites(t)
}

func TestPublishExtendsAForward(t *testing.T) {
	for name, tt := range map[string]struct {
		before, after, port string
		keepsEntry          bool
	}{
		"another protocol":              {"web", "web", "80:80/udp", true},
		"a deleted instance's port":     {"", "", "80:80", true}, // the server replaces the entry
		"a deleted instance's address":  {"", "c1", "80:80", false},
		"a concurrent launch's address": {"", "web", "80:80", true}, // the server refuses the duplicate
	} {
		s := withOverlay(t)
		s.Reply("GET "+forwardPath, forwardTo(tt.before))
		s.Handle("POST /1.0/instances", func(w http.ResponseWriter, _ *http.Request) {
			s.Reply("GET "+forwardPath, forwardTo(tt.after))
			clienttest.Async(w, clitest.SucceededTask("Creating instance"))
		})
		requireNotice(t, s, "launch bb c1 -n net0 --publish 192.0.2.50:"+tt.port, "")
		body := s.Body(t, "PUT "+forwardPath)
		if !strings.Contains(body, `"target_address":"c1"`) || strings.Contains(body, "80-82") != tt.keepsEntry {
			t.Errorf("%s: the forward becomes %s", name, body)
		}
	}
}

func TestFailedPublishLeavesNothingBehind(t *testing.T) {
	s := withOverlay(t)
	s.Handle("POST "+forwardsPath, func(w http.ResponseWriter, _ *http.Request) { // it takes effect, but the reply is lost
		s.Reply("GET "+forwardPath, forwardTo("c1"))
		w.WriteHeader(http.StatusBadGateway)
	})
	requireRefusal(t, s, "launch bb c1 -n net0 --publish 192.0.2.50:80-82:80", "")
	for _, line := range []string{"DELETE " + forwardPath, "DELETE /1.0/instances/c1"} {
		if !slices.Contains(s.Lines(), line) {
			t.Errorf("%s is not among the requests %q", line, s.Lines())
		}
	}
}

func TestLaunchSaysWhatFailoverDoesNotCover(t *testing.T) {
	s := withOverlay(t)
	s.Reply("GET /1.0/instances/c1", api.Instance{Name: "c1", ExpandedConfig: api.ConfigMap{"replication.failover": "auto"}})
	s.Reply("GET /1.0/instances/c1/replica", api.Replica{})
	requireNotice(t, s, "launch bb c1 --publish 8080:80", "--publish ADDRESS:8080:80")
	s.Reply("GET /1.0/instances/c1/replica", api.Replica{Ineligible: "the instance is ephemeral"})
	requireNotice(t, s, "launch bb c1", "c1 is not protected by automatic failover: the instance is ephemeral")
}

func TestPublishLeavesThePortOfANamesakeInAnotherProject(t *testing.T) {
	s := withOverlay(t)
	namesake := forwardTo("c1")
	namesake.TargetInstances["10.0.0.2"] = "/1.0/instances/c1?project=other"
	s.Handle("POST /1.0/instances", func(w http.ResponseWriter, _ *http.Request) { // the other launch is faster
		s.Reply("GET "+forwardPath, namesake)
		clienttest.Async(w, clitest.SucceededTask("Creating instance"))
	})
	s.Refuse("POST "+forwardsPath, 409, "A forward for that listen address already exists", api.ErrorMetadata{Reason: api.Conflict})
	s.Refuse("PUT "+forwardPath, 400, "Duplicate listen port", nil)
	requireRefusal(t, s, "launch bb c1 -n net0 --publish 192.0.2.50:80:80", "Duplicate listen port")
	requireSent(t, s, "PUT "+forwardPath, "80-82")
	if slices.Contains(s.Lines(), "DELETE "+forwardPath) {
		t.Error("the other instance's forward was deleted")
	}
}

func TestTenantWithoutForwardsPublishesByAProxyDevice(t *testing.T) {
	s := withOverlay(t)
	s.Reply("GET /1.0/networks", []api.Network{})
	s.Refuse("GET /1.0/projects/default", 403, "Permission denied", nil)
	requireNotice(t, s, "launch bb c1 -n net0 --publish 192.0.2.50:80:80", "which this project cannot check")
	requireSent(t, s, "POST /1.0/instances", "tcp:192.0.2.50:80")

	s = withOverlay(t)
	s.Reply("GET /1.0/networks", []api.Network{})
	s.Reply("GET /1.0/projects/default", api.Project{Name: "default"})
	requireNotice(t, s, "launch bb c1 -n net0 --publish 192.0.2.50:80:80", "")
	requireSent(t, s, "POST "+forwardsPath, "192.0.2.50")
}
