package admininit_test

import (
	"strings"
	"testing"

	"incusd/api"
	"incusd/cmd/incus/internal/clitest"
)

func TestPreseedSuggestsSpellings(t *testing.T) {
	for preseed, want := range map[string]string{
		"storage_pools:\n- name: a\n  driver: DIR":                          `line 3: storage_pools: the driver "DIR" does not exist; nothing was changed` + "\nHint: did you mean dir?",
		"storage_pools:\n- name: a\n  driver: dir.":                         `line 3: storage_pools: the driver "dir." does not exist; nothing was changed` + "\nHint: did you mean dir?",
		"networks:\n- name: a\n  type: Bridge":                              `line 3: networks: the type "Bridge" does not exist; nothing was changed` + "\nHint: did you mean bridge?",
		"profiles:\n- name: a\n  devices:\n    eth0:\n      type: nics":     `line 5: profiles: for device "eth0", the type "nics" does not exist; nothing was changed` + "\nHint: did you mean nic?",
		"storage_volumes:\n- {name: v,\n   type: custom,\n   pool: \"\"}\n": `line 4: the storage volume "v" has no pool; nothing was changed` + "\nHint: write the name of its storage pool after \"pool:\"; in a file that was printed from Incus 7.3 it is missing",
	} {
		s := clitest.Standalone(t, nil)
		s.MustFail(t, "Error: "+want+"\n", preseed, "admin", "init", "--preseed")
		s.WantNoWrites(t)
	}
}

func TestEmptyPreseedWarns(t *testing.T) {
	s := clitest.Standalone(t, nil)
	if !s.Run("# config: {a: 1}\n", "admin", "init", "--preseed") || s.Stderr.String() != "Warning: the preseed has no keys; nothing is changed\n" {
		t.Errorf("got %s", &s.Stderr)
	}
	s.WantNoWrites(t)
}

func TestReappliedPreseedSendsNoUpdates(t *testing.T) {
	s := clitest.Clustered(t)
	s.Reply("GET /1.0/storage-pools", []api.StoragePool{{Name: "p", Driver: "dir"}})
	s.Reply("GET /1.0/storage-pools/p", api.StoragePool{Name: "p", Driver: "dir", StoragePoolPut: api.StoragePoolPut{Config: api.ConfigMap{"user.a": "1"}}})
	s.Reply("GET /1.0/networks", []api.Network{{Name: "n", Type: "bridge", Managed: true}})
	s.Reply("GET /1.0/networks/n", api.Network{Name: "n", Type: "bridge", Managed: true, NetworkPut: api.NetworkPut{Config: api.ConfigMap{"ipv4.address": "10.0.0.1/24"}}})
	s.Reply("GET /1.0/projects", []api.Project{{Name: "default"}, {Name: "web"}})
	s.Reply("GET /1.0/projects/web", api.Project{Name: "web", ProjectPut: api.ProjectPut{Description: "Web"}})
	s.Reply("GET /1.0/storage-pools/p/volumes/custom/v", api.StorageVolume{Name: "v", Type: "custom"})
	s.Reply("GET /1.0/profiles/default", api.Profile{Name: "default", ProfilePut: api.ProfilePut{Devices: map[string]api.ConfigMap{"root": {"type": "disk", "pool": "p"}}}})
	s.Reply("GET /1.0/cluster/groups/gpu", clitest.GPUGroup())
	const preseed = `storage_pools: [{name: p, driver: dir, config: {user.a: 1, user.b: "", source: /srv/p}}]
networks: [{name: n, config: {ipv4.address: auto}}]
projects: [{name: web, description: Web}]
storage_volumes: [{name: v, pool: p}]
profiles: [{name: default, devices: {root: {pool: p}}}]
cluster_groups: [{name: gpu}]
`
	s.MustRun(t, preseed, "admin", "init", "--preseed")
	s.WantNoWrites(t)

	for _, path := range []string{"storage-pools/p", "networks/n", "projects/web", "storage-pools/p/volumes/custom/v", "profiles/default", "cluster/groups/gpu"} {
		s.Reply("PUT /1.0/"+path, struct{}{})
	}
	changed := strings.NewReplacer("user.a: 1", "user.a: 2", "auto", "10.0.1.1/24", "Web", "Net", "pool: p}]\np", "pool: p, description: d}]\np",
		"{pool: p}", "{path: /}", "gpu}", "gpu, description: d}").Replace(preseed)
	before := len(s.Lines())
	s.MustRun(t, changed, "admin", "init", "--preseed")
	if sent := strings.Count(strings.Join(s.Lines()[before:], "\n"), "PUT "); sent != 6 {
		t.Errorf("%d of 6 changes were sent", sent)
	}
}

// Incus omits a volume's pool, and sometimes the project of a resource.
func TestDumpNamesPoolsAndProjects(t *testing.T) {
	s := clitest.Standalone(t, nil)
	s.Reply("GET /1.0/networks", []api.Network{{Name: "br0", Type: "bridge", Managed: true}})
	s.Reply("GET /1.0/storage-pools", []api.StoragePool{{Name: "p", Driver: "dir"}})
	s.Reply("GET /1.0/storage-pools/p/volumes/custom", []api.StorageVolume{{Name: "v", Type: "custom", ContentType: "filesystem"}})
	s.Reply("GET /1.0/profiles", []api.Profile{{Name: "default", Project: "default"}})
	s.Reply("GET /1.0/projects", []api.Project{{Name: "default"}})
	got := s.MustRun(t, "", "admin", "init", "--dump")
	for _, want := range []string{
		"    name: br0\n    type: bridge\n    project: default\n",
		"    name: v\n    type: custom\n    content_type: filesystem\n    pool: p\n    project: default\n",
		"    name: default\n    project: \"\"\n",
	} {
		if !strings.Contains(got, want) {
			t.Errorf("%s\nis missing in\n%s", want, got)
		}
	}
}
