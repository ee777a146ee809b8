package admininit_test

import (
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"incusd/api"
	"incusd/cmd/incus/internal/clitest"
	"incusd/cmd/incus/internal/preseed"
)

func TestPreseedCreatesAndUpdatesGroups(t *testing.T) {
	s := clitest.Standalone(t, api.ConfigMap{"core.https_address": "10.0.0.1:8443"})
	s.Refuse("GET /1.0/cluster/groups/new", 404, "Cluster_group not found", api.ErrorMetadata{Reason: api.NotFound})
	s.Reply("POST /1.0/cluster/groups", struct{}{})
	s.Reply("GET /1.0/cluster/groups/gpu", clitest.GPUGroup())
	s.Reply("PUT /1.0/cluster/groups/gpu", struct{}{})
	s.MustRun(t, "cluster: {enabled: true, server_name: node1}\ncluster_groups: [{name: new, members: [node1], config: {user.n: 1}}, {name: gpu, config: {user.y: 2}}]",
		"admin", "init", "--preseed")
	lines := s.Lines()
	if diff := cmp.Diff([]string{"GET /1.0/cluster/groups/new", "POST /1.0/cluster/groups", "GET /1.0/cluster/groups/gpu", "PUT /1.0/cluster/groups/gpu"}, lines[len(lines)-4:]); diff != "" {
		t.Error(diff)
	}
	if diff := cmp.Diff(`{"description":"","members":["node1"],"config":{"user.n":"1"},"name":"new"}`, s.Body(t, "POST /1.0/cluster/groups")); diff != "" {
		t.Error(diff)
	}
	// The group keeps its members and description, because the preseed has none.
	if diff := cmp.Diff(`{"description":"fast","members":["node1"],"config":{"user.x":"1","user.y":"2"}}`, s.Body(t, "PUT /1.0/cluster/groups/gpu")); diff != "" {
		t.Error(diff)
	}
}

func TestPreseedWithGroupsNeedsACluster(t *testing.T) {
	s := clitest.Standalone(t, nil)
	s.MustFail(t, "Error: line 2: cluster_groups: this server is not a cluster member; nothing was changed\nHint: form a cluster first: incus admin init, or incus cluster enable NAME\n",
		"config: {user.x: 1}\ncluster_groups: [{name: gpu}]", "admin", "init", "--preseed")
	s.WantNoWrites(t)
	s = clitest.Clustered(t)
	s.Run("cluster_groups: [{name: gpu, members: [node1, node9]}]", "admin", "init", "--preseed")
	if want := "Error: line 1: cluster_groups: the cluster has no member \"node9\", which is to be in \"gpu\"; nothing was changed\n"; !strings.HasPrefix(s.Stderr.String(), want) {
		t.Errorf("got %q", &s.Stderr)
	}
	s.Run("cluster_groups: [{name: gpu}, {name: gpu}, {name: a b}]", "admin", "init", "--preseed")
	if want := "Error: The preseed cannot be applied, for 2 reasons; nothing was changed\n"; !strings.HasPrefix(s.Stderr.String(), want) {
		t.Errorf("got %q", &s.Stderr)
	}
	s.WantNoWrites(t)
	s.Reply("GET /1.0/cluster/groups/gpu", clitest.GPUGroup())
	s.Refuse("PUT /1.0/cluster/groups/gpu", 500, "no", nil)
	s.MustFail(t, "Error: cluster group gpu: Failed to update cluster group: no\n", "cluster_groups: [{name: gpu, description: new}]", "admin", "init", "--preseed")
	s.Refuse("GET /1.0/cluster/groups/gpu", 404, "Cluster_group not found", api.ErrorMetadata{Reason: api.NotFound})
	s.Refuse("POST /1.0/cluster/groups", 500, "no", nil)
	s.MustFail(t, "Error: cluster group gpu: Failed to create cluster group: no\n", "cluster_groups: [{name: gpu}]", "admin", "init", "--preseed")
}

// The output of --dump can be applied to another server, whose members have other names.
func TestDumpIncludesUserDefinedGroups(t *testing.T) {
	changed := clitest.DefaultGroup()
	changed.Description = "All of them"
	for want, groups := range map[string][]api.ClusterGroup{
		"cluster_groups: []\n": {clitest.DefaultGroup()},
		"cluster_groups:\n  - config: {}\n    description: All of them\n    name: default\n  - config:\n      user.x: \"1\"\n    description: fast\n    name: gpu\n": {changed, clitest.GPUGroup()},
	} {
		s := clitest.WithGroups(groups...)(t)
		s.Reply("GET /1.0/profiles", []api.Profile{})
		s.Reply("GET /1.0/projects", []api.Project{})
		s.Reply("GET /1.0/networks", []api.Network{})
		s.Reply("GET /1.0/storage-pools", []api.StoragePool{})
		out := s.MustRun(t, "", "admin", "init", "--dump")
		if !strings.Contains(out, want) {
			t.Errorf("got\n%s\nwant\n%s", out, want)
		}
		if _, err := preseed.Parse([]byte(out)); err != nil {
			t.Errorf("it is no preseed: %v", err)
		}
	}
}
