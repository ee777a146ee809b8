package info_test

import (
	"io"
	"net/http"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"incusd/api"
	"incusd/cmd/incus/internal/clitest"
)

func TestInstanceInfoMatchesIncus(t *testing.T) {
	at := time.Date(2026, 12, 17, 19, 5, 0, 0, time.UTC)
	stopped := api.InstanceFull{
		Instance: api.Instance{
			Name: "web3", Status: "Stopped", Type: "container", CreatedAt: at, LastUsedAt: at, Location: "none",
			InstancePut: api.InstancePut{Architecture: "x86_64", Description: "third one"},
		},
		State: &api.InstanceState{},
	}
	running := stopped
	running.Name, running.Status, running.Description = "web1", "Running", ""
	address := func(family, address, netmask, scope string) api.InstanceStateAddress {
		return api.InstanceStateAddress{Family: family, Address: address, Netmask: netmask, Scope: scope}
	}
	running.State = &api.InstanceState{
		PID: 28841, Processes: 3, StartedAt: at, Disk: map[string]api.InstanceStateDisk{"root": {Usage: -1}},
		Network: map[string]api.InstanceStateNetwork{
			"eth0": {
				Type: "broadcast", State: "up", HostName: "vetha140fb12", Hwaddr: "10:66:6a:8d:6b:01", MTU: 1500,
				Counters:  api.InstanceStateCounters{BytesReceived: 5992, BytesSent: 1382, PacketsReceived: 43, PacketsSent: 11},
				Addresses: []api.InstanceStateAddress{address("inet", "10.77.0.107", "24", "global"), address("inet6", "fe80::1266:6aff:fe8d:6b01", "64", "link")},
			},
			"lo": {
				Type: "loopback", State: "up", MTU: 65536,
				Addresses: []api.InstanceStateAddress{address("inet", "127.0.0.1", "8", "local"), address("inet6", "::1", "128", "local")},
			},
		},
	}
	s := clitest.NewShell(t)
	s.Reply("GET /1.0/instances/web1", running)
	s.Reply("GET /1.0/instances/web3", stopped)
	for file, name := range map[string]string{"instance-info.out": "web1", "instance-info-stopped.out": "local:web3"} {
		if diff := cmp.Diff(clitest.Golden(t, file), s.MustRun(t, "", "info", name)); diff != "" {
			t.Errorf("%s: -want +got:\n%s", name, diff)
		}
	}

	running.Ephemeral, running.Location, running.State = true, "node2", &api.InstanceState{
		PID: 7, StartedAt: at, Disk: map[string]api.InstanceStateDisk{"root": {Usage: 70 << 20}}, CPU: api.InstanceStateCPU{Usage: 3_200_000_000},
		Memory: api.InstanceStateMemory{Usage: 40 << 20, SwapUsage: 1 << 20},
	}
	s.Reply("GET /1.0/instances/web1", running)
	s.Handle("GET /1.0/instances/web1/logs/lxc.log", func(w http.ResponseWriter, _ *http.Request) { _, _ = io.WriteString(w, "it began") })
	want := `Name: web1
Description: 
Status: RUNNING
Type: container (ephemeral)
Architecture: x86_64
Location: node2
PID: 7
Created: 2026/12/17 19:05 UTC
Last Used: 2026/12/17 19:05 UTC
Started: 2026/12/17 19:05 UTC

Resources:
  Processes: 0
  Disk usage:
    root: 70.00MiB
  CPU usage:
    CPU usage (in seconds): 3
  Memory usage:
    Memory (current): 40.00MiB
    Swap (current): 1.00MiB

Log (lxc.log):

it began
`
	if diff := cmp.Diff(want, s.MustRun(t, "", "info", "--show-log", "web1")); diff != "" {
		t.Errorf("-want +got:\n%s", diff)
	}
	s.MustFail(t, "Error: --target cannot be used with instances\n", "", "info", "web1", "--target", "node2")
}

func TestInfoShowsInstanceAccess(t *testing.T) {
	s := clitest.NewShell(t)
	s.Reply("GET /1.0/instances/web1/access", []api.AccessEntry{{Identifier: "abc", Role: "operator", Provider: "tls"}})
	if got := s.MustRun(t, "", "info", "web1", "--show-access"); got != "- identifier: abc\n  role: operator\n  provider: tls\n" {
		t.Errorf("got %s", got)
	}
	s.MustFail(t, "Error: --show-access and --show-log require an instance\nHint: usage: incus info [<remote>:][<instance>] [flags]\n", "", "info", "--show-log")
}
