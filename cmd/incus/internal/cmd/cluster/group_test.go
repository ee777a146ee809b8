package cluster_test

import (
	"net/http"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"incusd/api"
	"incusd/client/clienttest"
	"incusd/cmd/incus/internal/clitest"
)

func TestGroupOutputMatchesIncus(t *testing.T) {
	for args, file := range map[string]string{
		"list":                "cluster-group-list.table.out",
		"ls local: -c n,d,m":  "cluster-group-list.table.out",
		"list -f compact":     "cluster-group-list.compact.out",
		"list -f csv":         "cluster-group-list.csv.out",
		"list -f yaml":        "cluster-group-list.yaml.out",
		"show default":        "cluster-group-show.default.out",
		"show local:default ": "cluster-group-show.default.out",
	} {
		s := clitest.WithGroups(clitest.DefaultGroup())(t)
		if diff := cmp.Diff(clitest.Golden(t, file), s.MustRun(t, "", append([]string{"cluster", "group"}, strings.Fields(args)...)...)); diff != "" {
			t.Errorf("%s: -want +got:\n%s", args, diff)
		}
	}
	// Incus prints null for config and used_by here, which is a bug.
	want := `[{"description":"Default cluster group","members":["node1","node2","node3"],"config":{},"name":"default","used_by":[]}]` + "\n"
	if diff := cmp.Diff(want, clitest.WithGroups(clitest.DefaultGroup())(t).MustRun(t, "", "cluster", "group", "list", "-f", "json")); diff != "" {
		t.Errorf("-want +got:\n%s", diff)
	}
}

func TestGroupCommands(t *testing.T) {
	const all, one, node1 = "/1.0/cluster/groups", "/1.0/cluster/groups/gpu", "/1.0/cluster/members/node1"
	member := func(groups string) string {
		return `{"roles":["database-leader","database"],"failure_domain":"default","description":"","config":{},"groups":[` + groups + `]}`
	}
	clitest.RunSteps(t, clitest.WithGroups(clitest.DefaultGroup(), clitest.GPUGroup()), []clitest.Step{
		{Args: "cluster group create new", Stdout: "Cluster group new created\n", Request: "POST " + all, Body: `{"description":"","members":null,"config":{},"name":"new"}`},
		{Args: "cluster group create new --description the_new_ones", Stdin: "description: old\nmembers: [node2]\nconfig: {user.n: 5}", Stdout: "Cluster group new created\n",
			Request: "POST " + all, Body: `{"description":"the new ones","members":["node2"],"config":{"user.n":"5"},"name":"new"}`},
		{Args: "cluster group set gpu user.y=2", Request: "PUT " + one, Body: `{"description":"fast","members":["node1"],"config":{"user.x":"1","user.y":"2"}}`},
		{Args: "cluster group set gpu -p description=slow", Request: "PUT " + one, Body: `{"description":"slow","members":["node1"],"config":{"user.x":"1"}}`},
		{Args: "cluster group unset gpu user.x", Request: "PUT " + one, Body: `{"description":"fast","members":["node1"],"config":{}}`},
		{Args: "cluster group get gpu user.x", Stdout: "1\n", Request: "GET " + one},
		{Args: "cluster group get gpu description -p", Stdout: "fast\n", Request: "GET " + one},
		{Args: "cluster group edit gpu", Stdin: "members: [node2]", Request: "PUT " + one, Body: `{"description":"","members":["node2"],"config":{}}`},
		{Args: "cluster group rename gpu fast", Stdout: "Cluster group gpu renamed to fast\n", Request: "POST " + one, Body: `{"name":"fast"}`},
		{Args: "cluster group mv gpu fast", Stdout: "Cluster group gpu renamed to fast\n", Request: "POST " + one, Body: `{"name":"fast"}`},
		{Args: "cluster group delete default gpu", Stdout: "Cluster group default deleted\nCluster group gpu deleted\n", Request: "DELETE " + one},
		{Args: "cluster group rm gpu", Stdout: "Cluster group gpu deleted\n", Request: "DELETE " + one},
		{Args: "cluster group assign node1 gpu other", Stdout: "Cluster member node1 added to cluster groups [gpu other]\n", Request: "PUT " + node1, Body: member(`"gpu","other"`)},
		{Args: "cluster group apply local:node1 default,gpu", Stdout: "Cluster member node1 added to cluster groups [default gpu]\n", Request: "PUT " + node1, Body: member(`"default","gpu"`)},
		{Args: "cluster group add node1 other", Stdout: "Cluster member node1 added to group other\n", Request: "PUT " + node1, Body: member(`"default","gpu","other"`)},
		{Args: "cluster group remove node1 default", Stdout: "Cluster member node1 removed from group default\n", Request: "PUT " + node1, Body: member(`"gpu"`)},
		{Args: "cluster rename node1 first", Stdout: "Member node1 renamed to first\n", Request: "POST " + node1, Body: `{"server_name":"first"}`},
		{Args: "cluster mv local:node1 first", Stdout: "Member node1 renamed to first\n", Request: "POST " + node1, Body: `{"server_name":"first"}`},
		{Args: "cluster role add node1 event-hub,ovn-chassis", Request: "PUT " + node1,
			Body: `{"roles":["database-leader","database","event-hub","ovn-chassis"],"failure_domain":"default","description":"","config":{},"groups":["default","gpu"]}`},
		{Args: "cluster role remove node1 database-leader", Request: "PUT " + node1,
			Body: `{"roles":["database"],"failure_domain":"default","description":"","config":{},"groups":["default","gpu"]}`},
	})
}

func TestGroupCommandsThatFail(t *testing.T) {
	for _, tt := range []struct{ args, want string }{
		{"cluster group get gpu nokey", `Error: The key "nokey" does not exist on cluster group "gpu"` + "\n"},
		{"cluster group add node1 gpu", "Error: Cluster member node1 is already in group gpu\n"},
		{"cluster group remove node1 other", "Error: Cluster group other isn't currently applied to node1\n"},
		{"cluster group add nope gpu", "Error: Cluster member not found\n"},
		{"cluster role add node1 database", `Error: Member "node1" already has role "database"` + "\n"},
		{"cluster group list -c x", "Error: Unknown column shorthand char 'x' in 'x'\n"},
		{"cluster group assign node1", "Error: Invalid number of arguments\nHint: usage: incus cluster group assign [<remote>:]<member> <group>... [flags]\n"},
	} {
		s := clitest.WithGroups(clitest.GPUGroup())(t)
		s.MustFail(t, tt.want, "", strings.Fields(tt.args)...)
		s.WantNoWrites(t)
	}
	s := clitest.Standalone(t, nil)
	s.MustFail(t, "Error: Server isn't part of a cluster\nHint: form a cluster first: incus admin init, or incus cluster enable NAME\n", "", "cluster", "group", "list")
	s = clitest.Clustered(t)
	member := clitest.LoadJSON[[]api.ClusterMember](t, "cluster-list.json.out")[1]
	s.Reply("GET /1.0/cluster/members/node2", member)
	s.MustFail(t, clitest.Golden(t, "cluster-role-remove.again.err"), "", "cluster", "role", "remove", "node2", "event-hub")
	s.Refuse("POST /1.0/cluster/members/nope", 404, "Cluster member not found", nil)
	s.MustFail(t, clitest.Golden(t, "cluster-rename-missing.err"), "", "cluster", "rename", "nope", "nope2")
}

// After a concurrent update the member is read again, so that update is preserved.
func TestGroupAddRetriesOnConflict(t *testing.T) {
	s := clitest.WithGroups(clitest.GPUGroup())(t)
	reads := 0
	s.Handle("GET /1.0/cluster/members/node1", func(w http.ResponseWriter, _ *http.Request) {
		member := clitest.LoadJSON[[]api.ClusterMember](t, "cluster-list.json.out")[0]
		if reads++; reads > 1 {
			member.Groups = []string{"theirs"}
		}
		clienttest.Sync(w, member)
	})
	writes := 0
	s.Handle("PUT /1.0/cluster/members/node1", func(w http.ResponseWriter, _ *http.Request) {
		if writes++; writes == 1 {
			clienttest.Error(w, 412, "ETag doesn't match", nil)
			return
		}
		clienttest.Sync(w, struct{}{})
	})
	s.MustRun(t, "", "cluster", "group", "add", "node1", "gpu")
	if body := s.Body(t, "PUT /1.0/cluster/members/node1"); !strings.Contains(body, `"groups":["theirs","gpu"]`) {
		t.Errorf("sent %s", body)
	}
}

func TestCompletionOffersGroupsAndRoles(t *testing.T) {
	s := clitest.WithGroups(clitest.DefaultGroup(), clitest.GPUGroup())(t)
	s.Reply("GET /1.0/cluster/groups", []string{"/1.0/cluster/groups/default", "/1.0/cluster/groups/gpu"})
	for args, want := range map[string]string{
		"cluster group show ":               "default\ngpu\n",
		"cluster group assign n":            "node1\nnode2\nnode3\n",
		"cluster group assign node1 gpu d":  "default\n",
		"cluster group add node1 ":          "default\ngpu\n",
		"cluster rename ":                   "node1\nnode2\nnode3\n",
		"cluster role add node1 e":          "event-hub\n",
		"cluster group get gpu ":            "user.x\n",
		"cluster group get gpu -p d":        "description\n",
		"cluster group rename gpu ":         "",
		"cluster group remove node1 gpu de": "",
	} {
		s.Run("", append([]string{"__complete"}, strings.Split(args, " ")...)...)
		if got, _, _ := strings.Cut(s.Stdout.String(), ":4\n"); got != want {
			t.Errorf("%s: got %q, want %q", args, got, want)
		}
	}
}
