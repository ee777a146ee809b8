package instance_test

import (
	"encoding/json"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"incusd/api"
	"incusd/cmd/incus/internal/clitest"
)

// withInstances returns a fake daemon with the instances in testdata.
func withInstances(t *testing.T) *clitest.Shell {
	t.Helper()
	s := clitest.Standalone(t, nil)
	s.Reply("GET /1.0/instances", json.RawMessage(clitest.Golden(t, "instances.json")))
	return s
}

func TestInstanceListMatchesIncus(t *testing.T) {
	for _, tt := range []struct{ file, args string }{
		{"instance-list.out", "list"},
		{"instance-list.out", "ls local:"},
		{"instance-list.all-columns.out", "list -c nsatcdlpPSmMuDNbfFe46U"},
		{"instance-list.all-projects.out", "list --all-projects"},
		{"instance-list.compact.out", "list -f compact"},
		{"instance-list.config-columns.out", "list -c n,user.team:TEAM:5,limits.memory,devices:root.pool"},
		{"instance-list.csv.out", "list -f csv"},
		{"instance-list.csv-raw.out", "list -f csv,raw -c nmDu"},
		{"instance-list.fast.out", "list --fast"},
		{"instance-list.filter-ip.out", "list ipv4=10.77.0.0/24"},
	} {
		t.Run(tt.args, func(t *testing.T) {
			if diff := cmp.Diff(clitest.Golden(t, tt.file), withInstances(t).MustRun(t, "", strings.Fields(tt.args)...)); diff != "" {
				t.Errorf("-want +got:\n%s", diff)
			}
		})
	}
	withInstances(t).MustFail(t, clitest.Golden(t, "instance-list.bad-column.err"), "", "list", "-c", "X")
	withInstances(t).MustFail(t, clitest.Golden(t, "instance-list.location-alone.err"), "", "list", "-c", "nL")
}

func TestFilterMayFollowTheRemotePrefix(t *testing.T) {
	for _, args := range []string{"list local:web", "list local: web", "list web"} {
		s := withInstances(t)
		s.MustRun(t, "", strings.Fields(args)...)
		if got := strings.Join(s.Lines(), "\n"); !strings.Contains(got, "filter=name+eq+%28%5Eweb%24%7C%5Eweb.%2A%29") {
			t.Errorf("%s: asked %s", args, got)
		}
	}
	withInstances(t).MustRun(t, "", "list", "^(?:a|b)$") // no remote
}

func TestListFetchesOnlyDisplayedData(t *testing.T) {
	const path = "GET /1.0/instances?"
	for args, want := range map[string]string{
		"list -c n":                  path + "filter=&recursion=1",
		"list -c n,user.team":        path + "filter=&recursion=1",
		"list -c n4":                 path + "filter=&recursion=2&snapshots=count&summary=true",
		"list -c n4m":                path + "filter=&recursion=2&snapshots=count",
		"list -c 4,user.s":           path + "filter=&recursion=2&snapshots=count",
		"list -c 4 user.a=b":         path + "filter=expanded_config.user.a+eq+b&recursion=2&snapshots=count",
		"list -c n -f json":          path + "filter=&recursion=2",
		"list -c n --all-projects":   path + "all-projects=true&filter=&recursion=1",
		"list -c n ipv6=fe80::/10":   path + "filter=&recursion=2&snapshots=count&summary=true",
		"list -c n web":              path + "filter=name+eq+%28%5Eweb%24%7C%5Eweb.%2A%29&recursion=1",
		"list -c n state=stopped":    path + "filter=status+eq+stopped&recursion=1",
		"list -c n user.team=b c":    path + "filter=expanded_config.user.team+eq+b+and+name+eq+%28%5Ec%24%7C%5Ec.%2A%29&recursion=1",
		"list -c n config.user.a=b":  path + "filter=config.user.a+eq+b&recursion=1",
		"list local: -c n type=none": path + "filter=type+eq+none&recursion=1",
	} {
		t.Run(args, func(t *testing.T) {
			s := withInstances(t)
			s.MustRun(t, "", strings.Fields(args)...)
			s.WantRequests(t, want)
		})
	}
}

func TestListShowsTheLocationInACluster(t *testing.T) {
	s := clitest.Clustered(t)
	s.Reply("GET /1.0/instances", []api.InstanceFull{{Instance: api.Instance{Name: "c1", Location: "node2", Status: "Error", StatusCode: api.ErrorStatus, Type: "container"}}})
	want := "c1,ERROR,,,CONTAINER,0,node2\n"
	if got := s.MustRun(t, "", "list", "-f", "csv"); got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestListShowsResourceUsage(t *testing.T) {
	s := clitest.NewShell(t)
	s.Reply("GET /1.0/instances", []api.InstanceFull{{
		Instance: api.Instance{
			Name: "c1", StatusCode: api.Running, ExpandedConfig: api.ConfigMap{"limits.memory": "10%"},
			ExpandedDevices: map[string]api.ConfigMap{"disk0": {"type": "disk", "path": "/"}},
		},
		State: &api.InstanceState{
			CPU: api.InstanceStateCPU{Usage: 5_900_000_000}, Memory: api.InstanceStateMemory{Usage: 30 << 20, Total: 120 << 20},
			Disk: map[string]api.InstanceStateDisk{"disk0": {Usage: 2048}},
		},
	}})
	for format, want := range map[string]string{"csv": "30.00MiB,25.0%,5s,2.00KiB\n", "csv,raw": "31457280,25.0%,5s,2048\n"} {
		if got := s.MustRun(t, "", "list", "-c", "mMuD", "-f", format); got != want {
			t.Errorf("%s: got %q, want %q", format, got, want)
		}
	}
}

func TestInvalidFiltersAndColumnsAreRejectedBeforeAnyRequest(t *testing.T) {
	s := clitest.NewShell(t)
	s.MustFail(t, "Error: Invalid address \"x\" in the filter ipv4\nHint: use an address, or a network such as 192.0.2.0/24\n", "", "list", "ipv4=x")
	s.MustFail(t, "Error: Invalid config key column format (too many fields): 'user.a:b:1:2'\n", "", "list", "-c", "user.a:b:1:2")
	s.MustFail(t, "Error: Invalid max width (must be -1, 0 or a positive integer) 'x' in 'user.a:b:x'\n", "", "list", "-c", "user.a:b:x")
	s.MustFail(t, "Error: Empty column entry (redundant, leading or trailing comma) in 'n,'\n", "", "list", "-c", "n,")
	s.WantRequests(t)
}

func TestFastListRejectsColumns(t *testing.T) {
	clitest.NewShell(t).MustFail(t, "Error: Can't specify --fast with --columns\nHint: --fast is short for -c nsacPt\n", "", "list", "--fast", "--columns=nsp")
}
