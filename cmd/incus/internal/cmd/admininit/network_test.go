package admininit_test

import (
	"slices"
	"strings"
	"testing"

	"incusd/api"
	"incusd/cmd/incus/internal/clitest"
)

// bootstrapAt returns the default answers of a first member at address, with a dir pool, and asks for the preseed.
func bootstrapAt(address string) string {
	return "yes\n" + address + "\nno\n\nno\n\ndir\n\n\n\n\nyes\n"
}

func TestDialogueGivesANewClusterAnOverlay(t *testing.T) {
	for _, address := range []string{"", "server1.example.org", "2001:db8::1"} {
		hostWithBridge := func() *clitest.Shell {
			s := clitest.Standalone(t, nil)
			s.Reply("GET /1.0/networks", []api.Network{{Name: "incusbr0", Type: "bridge"}})
			return s
		}
		asked, replayed := hostWithBridge(), hostWithBridge()
		_, printed, _ := strings.Cut(asked.MustRun(t, bootstrapAt(address), "admin", "init"), askPrint)
		replayed.MustRun(t, printed, "admin", "init", "--preseed")
		for request, want := range map[string]string{
			"POST /1.0/networks": `{"config":{"bridge.mode":"overlay"},"description":"","name":"incusbr1","type":"bridge"}`,
			"PUT /1.0/profiles/default": `{"config":{},"description":"","devices":{` +
				`"eth0":{"name":"eth0","network":"incusbr1","type":"nic"},"root":{"path":"/","pool":"local","type":"disk"}}}`,
		} {
			if got, again := asked.Body(t, request), replayed.Body(t, request); got != want || again != want {
				t.Errorf("at %q, %s has sent %s, and from the preseed %s", address, request, got, again)
			}
		}
	}
}

func TestDialogueCreatesNoNetworkThatIsNotNeeded(t *testing.T) {
	withNIC := api.ProfilePut{Devices: map[string]api.ConfigMap{"lan": {"type": "nic", "nictype": "macvlan", "parent": "eth0"}}}
	for name, tt := range map[string]struct {
		answers string
		profile api.ProfilePut
	}{
		"a NIC in the profile":  {bootstrapAt(""), withNIC},
		"an existing interface": {answers: "yes\n\nno\n\nno\nno\nno\nyes\neth0\n\nyes\n"},
		"IPv4 loopback":         {answers: bootstrapAt("127.0.0.21:9443")},
		"IPv6 loopback":         {answers: bootstrapAt("::1")},
		"localhost":             {answers: bootstrapAt("localhost")},
	} {
		s := clitest.Standalone(t, nil)
		s.Reply("GET /1.0/profiles/default", api.Profile{Name: "default", ProfilePut: tt.profile})
		s.Reply("GET /1.0/networks/eth0", api.Network{Name: "eth0", Type: "physical"})
		ok := s.Run(tt.answers, "admin", "init")
		if !ok || slices.Contains(s.Lines(), "POST /1.0/networks") || strings.Contains(s.Stdout.String(), "incusbr") {
			t.Errorf("%s: %q\n%s%s", name, s.Lines(), &s.Stdout, &s.Stderr)
		}
	}
}

func TestHostThatCannotHaveTheOverlayFormsItsCluster(t *testing.T) {
	s := clitest.Standalone(t, nil)
	s.Refuse("POST /1.0/networks", 400, "No nft", api.ErrorMetadata{Reason: api.DriverUnavailable, Hint: "install it"})
	ok := s.Run(bootstrapAt(""), "admin", "init")
	const want = "Warning: the cluster is formed, but its containers have no network: No nft (install it)\n" +
		"Fix that, and then run: incus network create incusbr0 bridge.mode=overlay && " +
		"incus network attach-profile incusbr0 default eth0\n"
	if !ok || s.Stderr.String() != want || !s.SentPut(t).Enabled {
		t.Errorf("exit code %d: %s", s.ExitCode, &s.Stderr)
	}
	for _, text := range []string{s.Body(t, "PUT /1.0/profiles/default"), s.Stdout.String()} {
		if strings.Contains(text, "incusbr0") || !strings.Contains(text, "root") {
			t.Errorf("want a root disk and no network:\n%s", text)
		}
	}
}

func TestDialogueConnectsNoExistingInstance(t *testing.T) {
	s := clitest.Standalone(t, nil)
	s.Reply("GET /1.0/profiles/default", api.Profile{Name: "default", UsedBy: []string{"/1.0/instances/offline"}})
	ok := s.Run(bootstrapAt(""), "admin", "init")
	if !ok || slices.Contains(s.Lines(), "POST /1.0/networks") || strings.Contains(s.Body(t, "PUT /1.0/profiles/default"), "eth0") {
		t.Errorf("exit code %d after the requests %q", s.ExitCode, s.Lines())
	}
	if want := "incus network create incusbr0 bridge.mode=overlay"; !strings.Contains(s.Stderr.String(), want) {
		t.Errorf("stderr is %q, want %q in it", &s.Stderr, want)
	}
}
