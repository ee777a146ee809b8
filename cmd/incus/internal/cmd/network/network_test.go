package network_test

import (
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"incusd/api"
	"incusd/cmd/incus/internal/clitest"
)

func bridge() api.Network {
	return api.Network{
		NetworkPut: api.NetworkPut{Config: api.ConfigMap{"ipv4.address": "10.1.2.1/24", "ipv6.address": "none"}, Description: "inner"},
		Name:       "br0", Type: "bridge", Managed: true, Status: api.EntityCreated, Locations: []string{"node1"}, Project: "default",
		UsedBy: []string{"/1.0/profiles/web"},
	}
}

func withBridge(t *testing.T) *clitest.Shell {
	return clitest.WithResource(t, "/1.0/networks/br0", bridge())
}

func TestNetworkIsCreatedChangedAndDeleted(t *testing.T) {
	const one, all = "/1.0/networks/br0", "/1.0/networks"
	clitest.RunSteps(t, withBridge, []clitest.Step{
		{Args: "network create br0 ipv4.address=10.1.2.1/24", Stdout: "Network br0 created\n",
			Request: "POST " + all, Body: `{"config":{"ipv4.address":"10.1.2.1/24"},"description":"","name":"br0","type":""}`},
		{Args: "network create br0 -t physical parent=eth1 --target node2", Stdout: "Network br0 pending on member node2\n",
			Request: "POST " + all + "?target=node2", Body: `{"config":{"parent":"eth1"},"description":"","name":"br0","type":"physical"}`},
		{Args: "network create br0 --type bridge --description inner --project shop", Stdin: "config: {ipv6.nat: true}", Stdout: "Network br0 created\n",
			Request: "POST " + all + "?project=shop", Body: `{"config":{"ipv6.nat":"true"},"description":"inner","name":"br0","type":"bridge"}`},
		{Args: "network set br0 ipv4.nat=true", Request: "PUT " + one,
			Body: `{"config":{"ipv4.address":"10.1.2.1/24","ipv4.nat":"true","ipv6.address":"none"},"description":"inner"}`},
		{Args: "network unset br0 ipv6.address --target node1", Request: "PUT " + one + "?target=node1", Body: `{"config":{"ipv4.address":"10.1.2.1/24"},"description":"inner"}`},
		{Args: "network get br0 ipv4.address", Stdout: "10.1.2.1/24\n", Request: "GET " + one},
		{Args: "network edit br0", Stdin: "{}", Request: "PUT " + one, Body: `{"config":{},"description":""}`},
		{Args: "network rename br0 br1", Stdout: "Network br0 renamed to br1\n", Request: "POST " + one, Body: `{"name":"br1"}`},
		{Args: "network mv local:br0 br1", Stdout: "Network br0 renamed to br1\n", Request: "POST " + one, Body: `{"name":"br1"}`},
		{Args: "network delete br0", Stdout: "Network br0 deleted\n", Request: "DELETE " + one},
		{Args: "network list -f csv", Stdout: "br0,bridge,YES,10.1.2.1/24,none,inner,1,CREATED\n", Request: "GET " + all + "?recursion=1"},
		{Args: "network list -f csv --all-projects", Stdout: "default,br0,bridge,YES,10.1.2.1/24,none,inner,1,CREATED\n", Request: "GET " + all + "?all-projects=true&recursion=1"},
		{Args: "network list -f csv -c ne --target node2", Stdout: "br0,default\n", Request: "GET " + all + "?recursion=1&target=node2"},
	})
}

func TestNetworkListTable(t *testing.T) {
	s := clitest.Clustered(t)
	s.Reply("GET /1.0/networks", []api.Network{bridge(), {Name: "eth0", Type: "physical"}})
	want := `+------+----------+---------+-------------+------+-------------+---------+---------+
| NAME |   TYPE   | MANAGED |    IPV4     | IPV6 | DESCRIPTION | USED BY |  STATE  |
+------+----------+---------+-------------+------+-------------+---------+---------+
| br0  | bridge   | YES     | 10.1.2.1/24 | none | inner       | 1       | CREATED |
+------+----------+---------+-------------+------+-------------+---------+---------+
| eth0 | physical | NO      |             |      |             | 0       |         |
+------+----------+---------+-------------+------+-------------+---------+---------+
`
	if diff := cmp.Diff(want, s.MustRun(t, "", "network", "list")); diff != "" {
		t.Error(diff)
	}
}

func TestNetworkInfo(t *testing.T) {
	s := withBridge(t)
	s.Reply("GET /1.0/networks/br0/state", api.NetworkState{
		Hwaddr: "10:66:6a:00:00:01", MTU: 1500, State: "up", Type: "broadcast",
		Addresses: []api.NetworkStateAddress{{Family: "inet", Address: "10.1.2.1", Netmask: "24", Scope: "global"}},
		Counters:  api.NetworkStateCounters{BytesReceived: 2048, BytesSent: 10, PacketsReceived: 3, PacketsSent: 4},
		Bridge:    &api.NetworkStateBridge{ID: "8000.10666a000001", ForwardDelay: 1500, UpperDevices: []string{"veth1", "veth2"}},
	})
	want := `Name: br0
MAC address: 10:66:6a:00:00:01
MTU: 1500
State: up
Type: broadcast

IP addresses:
  inet	10.1.2.1/24 (global)

Network usage:
  Bytes received: 2.00KiB
  Bytes sent: 10B
  Packets received: 3
  Packets sent: 4

Bridge:
  ID: 8000.10666a000001
  STP: false
  Forward delay: 1500
  Default VLAN ID: 0
  VLAN filtering: false
  Upper devices: veth1, veth2
`
	if diff := cmp.Diff(want, s.MustRun(t, "", "network", "info", "br0", "--target", "node2")); diff != "" {
		t.Error(diff)
	}
	s.WantRequests(t, "GET /1.0", "GET /1.0/networks/br0?target=node2", "GET /1.0/networks/br0/state?target=node2")
}

func TestNetworkInfoShowsTheFailureWithoutAnInterface(t *testing.T) {
	failed := bridge()
	failed.Status, failed.Message = api.EntityErrored, "node2: no such interface: eth9"
	s := clitest.WithResource(t, "/1.0/networks/br0", failed)
	s.MustFail(t, "Error: not found\n", "", "network", "info", "br0")
	if got := s.Stdout.String(); got != "Name: br0\nStatus: Errored\nMessage: node2: no such interface: eth9\n" {
		t.Errorf("got %q", got)
	}
	if got := s.MustRun(t, "", "network", "show", "br0"); !strings.HasSuffix(got, "message: 'node2: no such interface: eth9'\n") {
		t.Errorf("got %q", got)
	}
	// The status is also shown if the network works on the responding member.
	s.Reply("GET /1.0/networks/br0/state", api.NetworkState{State: "up"})
	if got := s.MustRun(t, "", "network", "info", "br0"); !strings.HasPrefix(got, "Name: br0\nStatus: Errored\nMessage: node2: no such interface: eth9\nMAC address: \n") {
		t.Errorf("got %q", got)
	}
	withBridge(t).MustFail(t, "Error: not found\n", "", "network", "info", "br0")
}

func TestNetworkLeases(t *testing.T) {
	s := withBridge(t)
	s.Reply("GET /1.0/networks/br0/leases", []api.NetworkLease{
		{Hostname: "c10", Hwaddr: "10:66:6a:00:00:0a", Address: "10.1.2.10", Type: "dynamic", Location: "node1"},
		{Hostname: "c2", Hwaddr: "10:66:6a:00:00:02", Address: "10.1.2.2", Type: "static", Location: "node2"},
	})
	want := `+----------+-------------------+------------+---------+----------+
| HOSTNAME |    MAC ADDRESS    | IP ADDRESS |  TYPE   | LOCATION |
+----------+-------------------+------------+---------+----------+
| c2       | 10:66:6a:00:00:02 | 10.1.2.2   | STATIC  | node2    |
+----------+-------------------+------------+---------+----------+
| c10      | 10:66:6a:00:00:0a | 10.1.2.10  | DYNAMIC | node1    |
+----------+-------------------+------------+---------+----------+
`
	if diff := cmp.Diff(want, s.MustRun(t, "", "network", "list-leases", "br0")); diff != "" {
		t.Error(diff)
	}
}

func TestNetworkAllocations(t *testing.T) {
	s := clitest.Clustered(t)
	s.Reply("GET /1.0/network-allocations", []api.NetworkAllocation{
		{Address: "10.1.2.1/24", UsedBy: "/1.0/networks/br0", Network: "br0", Type: "network", NAT: true},
		{Address: "10.1.2.7/32", UsedBy: "/1.0/instances/web1", Network: "br0", Type: "instance", Hwaddr: "10:66:6a:00:00:01"},
	})
	want := "/1.0/instances/web1,10.1.2.7/32,br0,instance,NO,10:66:6a:00:00:01\n/1.0/networks/br0,10.1.2.1/24,br0,network,YES,\n"
	if diff := cmp.Diff(want, s.MustRun(t, "", "network", "list-allocations", "--all-projects", "-f", "csv")); diff != "" {
		t.Error(diff)
	}
	s.WantRequests(t, "GET /1.0/network-allocations?all-projects=true&recursion=1")
}

func TestSummaryOfAllocationsJoinsConsecutiveAddresses(t *testing.T) {
	s := clitest.Clustered(t)
	var all []api.NetworkAllocation
	for _, address := range []string{"10.1.2.10/32", "10.1.2.1/24", "10.1.2.9/32", "10.1.2.9/32", "10.1.2.8/32", "10.1.2.20/32", "192.0.2.1/32", "fd00::1/64"} {
		all = append(all, api.NetworkAllocation{Network: "br0", Address: address})
	}
	s.Reply("GET /1.0/network-allocations", append(all, api.NetworkAllocation{Network: "br1", Address: "10.1.2.11/32"}))
	want := "br0,10.1.2.0/24,\"10.1.2.8-10.1.2.10, 10.1.2.20\"\nbr0,external,192.0.2.1\nbr0,fd00::/64,\nbr1,external,10.1.2.11\n"
	if diff := cmp.Diff(want, s.MustRun(t, "", "network", "list-allocations", "--summary", "-f", "csv")); diff != "" {
		t.Error(diff)
	}
	if got := s.MustRun(t, "", "network", "list-allocations", "--summary", "-f", "json"); !strings.Contains(got, `"10.1.2.8-10.1.2.10, 10.1.2.20"`) {
		t.Errorf("the ranges are not one string: %s", got)
	}
}

func TestUnmanagedInterfacesAreReadOnly(t *testing.T) {
	s := clitest.Clustered(t)
	s.Reply("GET /1.0/networks/eth0", api.Network{Name: "eth0", Type: "physical"})
	s.Refuse("PUT /1.0/networks/eth0", 404, "Network not found", api.ErrorMetadata{Reason: api.NotFound})
	s.MustFail(t, "Error: Only managed networks can be modified\nHint: eth0 is an interface of the server; incus network list shows which are managed\n",
		"", "network", "set", "eth0", "user.x=1")
}
