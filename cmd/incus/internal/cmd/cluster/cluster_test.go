package cluster_test

import (
	"context"
	"net/http"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"incusd/api"
	"incusd/client/clienttest"
	"incusd/cmd/incus/internal/clitest"
)

func TestClusterListSendsTheFilter(t *testing.T) {
	s := clitest.Clustered(t)
	s.MustRun(t, "", "cluster", "list", "local:", "status=online")
	s.WantRequests(t, "GET /1.0/cluster", "GET /1.0/cluster/members?filter=status+eq+online&recursion=1")
}

func TestClusterCommandsRequireACluster(t *testing.T) {
	s := clitest.Standalone(t, nil)
	for _, args := range []string{
		"cluster list", "cluster info x", "cluster list-tokens", "cluster revoke-token x",
	} {
		s.MustFail(t, "Error: Server isn't part of a cluster\nHint: form a cluster first: incus admin init, or incus cluster enable NAME\n",
			"", strings.Fields(args)...)
	}
	s.WantNoWrites(t)
}

func TestClusterGetPrintsKeysAndProperties(t *testing.T) {
	s := clitest.Clustered(t)
	member := clitest.LoadJSON[[]api.ClusterMember](t, "cluster-list.json.out")[0]
	member.Config = api.ConfigMap{"user.x": "1"}
	s.Reply("GET /1.0/cluster/members/node1", member)
	if got := s.MustRun(t, "", "cluster", "get", "node1", "user.x"); got != clitest.Golden(t, "cluster-get.user.out") {
		t.Errorf("got %q", got)
	}
	if got := s.MustRun(t, "", "cluster", "get", "node1", "roles", "-p"); got != "[database-leader database]\n" {
		t.Errorf("got %q", got)
	}
	s.MustFail(t, "Error: The property \"color\" does not exist on the cluster member \"node1\"\nHint: valid values: architecture, database, description, failure_domain, groups, message, offline, removing, roles, server_name, silent, status, url\n",
		"", "cluster", "get", "node1", "color", "-p")
}

func TestClusterSetWritesTheWholeMember(t *testing.T) {
	for _, tt := range []struct{ args, want string }{
		{"set node1 user.y=2 user.z=a=b", `"config":{"user.x":"1","user.y":"2","user.z":"a=b"}`},
		{"unset node1 user.x", `"config":{}`},
		{"set node1 -p failure_domain=rack1 description=old", `"failure_domain":"rack1","description":"old"`},
		{"set node1 -p roles=database,event-hub", `"roles":["database","event-hub"]`},
		{"unset node1 -p description", `"description":""`},
	} {
		s := clitest.Clustered(t)
		member := clitest.LoadJSON[[]api.ClusterMember](t, "cluster-list.json.out")[0]
		member.Config = api.ConfigMap{"user.x": "1"}
		member.Description = "here"
		s.Handle("GET /1.0/cluster/members/node1", func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("ETag", `"e1"`)
			clienttest.Sync(w, member)
		})
		tries := 0
		s.Handle("PUT /1.0/cluster/members/node1", func(w http.ResponseWriter, _ *http.Request) {
			if tries++; tries == 1 { // a concurrent update wins
				clienttest.Error(w, 412, "ETag doesn't match", nil)
				return
			}
			clienttest.Sync(w, struct{}{})
		})
		s.MustRun(t, "", append([]string{"cluster"}, strings.Fields(tt.args)...)...)
		if body := s.Body(t, "PUT /1.0/cluster/members/node1"); !strings.Contains(body, tt.want) {
			t.Errorf("%s: sent %s", tt.args, body)
		}
		if got := s.Requests()[1].IfMatch; got != `"e1"` || tries != 2 {
			t.Errorf("%s: If-Match %s, %d tries", tt.args, got, tries)
		}
	}
}

func TestClusterEditAcceptsTheOutputOfShow(t *testing.T) {
	s := clitest.Clustered(t)
	s.Reply("PUT /1.0/cluster/members/node1", struct{}{})
	text := strings.Replace(clitest.Golden(t, "cluster-show.node1.out"), "failure_domain: default", "failure_domain: rack1", 1)
	s.MustRun(t, text, "cluster", "edit", "node1")
	want := `{"roles":["database-leader","database"],"failure_domain":"rack1","description":"","config":{},"groups":["default"]}`
	if diff := cmp.Diff(want, s.Body(t, "PUT /1.0/cluster/members/node1")); diff != "" {
		t.Error(diff)
	}
	s.MustFail(t, "Error: line 1: unknown key \"failure_domian\" (did you mean \"failure_domain\"?)\n", "failure_domian: rack1\n", "cluster", "edit", "node1")
}

func TestEditorReopensAfterAnError(t *testing.T) {
	s := clitest.Clustered(t)
	s.System.StdinIsTerminal = true
	var seen []string
	answers := []string{"rolls: []\n", "roles: []\n", "roles: [database]\n"}
	s.System.RunEditor = func(_ context.Context, text []byte) ([]byte, error) {
		seen = append(seen, string(text))
		answer := answers[0]
		answers = answers[1:]
		return []byte(answer), nil
	}
	s.Handle("PUT /1.0/cluster/members/node1", func(w http.ResponseWriter, r *http.Request) {
		if len(answers) > 0 {
			clienttest.Error(w, 400, "no role", nil)
			return
		}
		clienttest.Sync(w, struct{}{})
	})
	if !s.Run("\n\n", "cluster", "edit", "node1") {
		t.Fatal(&s.Stderr)
	}
	if want := "Error: line 1: unknown key \"rolls\" (did you mean \"roles\"?)\nError: no role\n"; s.Stderr.String() != want {
		t.Errorf("got %q", &s.Stderr)
	}
	if len(seen) != 3 || !strings.Contains(seen[0], "### Editable fields of the cluster member") || !strings.Contains(seen[0], "\nroles:\n  - database-leader\n") || seen[1] != "rolls: []\n" {
		t.Errorf("the editor showed %q", seen)
	}
}

func TestClusterEnable(t *testing.T) {
	s := clitest.Standalone(t, api.ConfigMap{"core.https_address": "10.0.0.1:8443"})
	if got := s.MustRun(t, "", "cluster", "enable", "local:", "node1"); got != "Clustering enabled\n" {
		t.Errorf("got %q", got)
	}
	s.WantRequests(t, "GET /1.0", "GET /1.0/cluster", "PUT /1.0/cluster", "GET /1.0/operations/9e871762", "GET /internal/cluster/doctor")
	want := `{"server_name":"node1","enabled":true,"member_config":null,"cluster_address":"","cluster_certificate":"","server_address":"","cluster_token":""}`
	if diff := cmp.Diff(want, s.Body(t, "PUT /1.0/cluster")); diff != "" {
		t.Error(diff)
	}
	clitest.Standalone(t, nil).MustFail(t, "Error: This server is not available on the network\n"+
		"Hint: set one: incus config set core.https_address=ADDRESS:8443\n", "", "cluster", "enable", "node1")
}
