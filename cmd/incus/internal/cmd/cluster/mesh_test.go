package cluster_test

import (
	"encoding/json"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"incusd/api"
	"incusd/cmd/incus/internal/clitest"
)

func TestMeshShowsEachPairOnce(t *testing.T) {
	mesh := api.ClusterMesh{Enabled: true, Members: []api.MeshMember{
		{Name: "attic", Silent: true},
		{Name: "cellar", Silent: true},
		{Name: "home1", Rotation: "attic is offline", Links: []api.MeshLink{
			{To: "attic", Endpoint: "192.168.1.9:8443"},
			{To: "home2", Up: true, Endpoint: "192.168.1.2:8443", RoundTripMS: 0.31},
			{To: "tiebreaker-frankfurt", Up: true, Endpoint: "[2001:db8:1234:5678:9abc:def0:1234:5678]:51820", RoundTripMS: 81.26},
		}},
		{Name: "home2", Problem: "nft is missing", Links: []api.MeshLink{{To: "home1", Endpoint: "192.168.1.1:8443"}}},
		{Name: "tiebreaker-frankfurt", Links: []api.MeshLink{{To: "home1", Up: true, Endpoint: "198.51.100.4:1024"}}},
	}}
	s := clitest.Clustered(t)
	s.Reply("GET /1.0/cluster/mesh", mesh)
	if !s.Run("", "cluster", "mesh", "-f", "csv", "-c", "ftseEr") {
		t.Fatal(&s.Stderr)
	}
	rows := strings.Split(strings.TrimSpace(s.Stdout.String()), "\n")
	for _, want := range []string{
		"attic,cellar,UNKNOWN,,,",
		"home1,attic,DOWN,192.168.1.9:8443,,",
		"home1,home2,DOWN,192.168.1.2:8443,192.168.1.1:8443,",
		"home1,tiebreaker-frankfurt,UP,[2001:db8:1234:5678:9abc:def0:1234:5678]:51820,198.51.100.4:1024,81.3 ms",
	} {
		if len(rows) != 10 || !strings.Contains(s.Stdout.String(), want+"\n") {
			t.Errorf("want 10 rows, with %s:\n%s", want, &s.Stdout)
		}
	}
	const remarks = "Warning: attic does not answer\nWarning: cellar does not answer\n" +
		"The key rotation of home1 is pending: attic is offline\nWarning: home2: nft is missing\n"
	if diff := cmp.Diff(remarks, s.Stderr.String()); diff != "" {
		t.Error(diff)
	}

	var printed api.ClusterMesh
	if err := json.Unmarshal([]byte(s.MustRun(t, "", "cluster", "mesh", "-f", "json")), &printed); err != nil || !cmp.Equal(mesh, printed) {
		t.Errorf("printed %+v, %v", printed, err)
	}
	s.UseTerminal(80)
	s.Run("", "cluster", "mesh")
	t.Log("\n" + s.Stdout.String())
	clitest.WantWidth(t, s.Stdout.String(), 80)
}

func TestMeshSaysHowToEnableIt(t *testing.T) {
	s := clitest.Clustered(t)
	s.Reply("GET /1.0/cluster/mesh", api.ClusterMesh{})
	if !s.Run("", "cluster", "mesh") || s.Stdout.Len() > 0 || !strings.Contains(s.Stderr.String(), "incus config set cluster.mesh=true") {
		t.Errorf("stdout %q, stderr %q", &s.Stdout, &s.Stderr)
	}
	clitest.WantWidth(t, s.Stderr.String(), 80)
	if got := s.MustRun(t, "", "cluster", "mesh", "-f", "yaml"); !strings.HasPrefix(got, "enabled: false\n") {
		t.Errorf("got %q", got)
	}
}

func TestTokenWithAnAddressNeedsAServerThatKnowsIt(t *testing.T) {
	for command, body := range map[string]string{
		"add":     `{"server_name":"goldA","mesh_endpoint":"203.0.113.7"}`,
		"replace": `{"server_name":"goldA","replace":true,"mesh_endpoint":"203.0.113.7"}`,
	} {
		s, args := clitest.Clustered(t), []string{"cluster", command, "goldA", "--address", "203.0.113.7"}
		op := clitest.LoadJSON[map[string][]api.Operation](t, "query-operations.out")["cancelled"][0]
		s.ReplyAsync("POST /1.0/cluster/members", op)
		s.MustFail(t, "Error: The server does not support a mesh\nHint: omit that option\n", "", args...)
		s.Body(t, "DELETE /1.0/operations/"+op.ID)

		op.Metadata["meshEndpoint"] = "203.0.113.7"
		s.ReplyAsync("POST /1.0/cluster/members", op)
		s.MustRun(t, "", args...)
		if got := s.Body(t, "POST /1.0/cluster/members"); got != body {
			t.Errorf("%s sent %s", command, got)
		}
	}
}

func TestTokenWithAPortNeedsAServerThatKnowsIt(t *testing.T) {
	for _, command := range []string{"add", "replace"} {
		s, args := clitest.Clustered(t), []string{"cluster", command, "goldA", "--mesh-port", "51820"}
		op := clitest.LoadJSON[map[string][]api.Operation](t, "query-operations.out")["cancelled"][0]
		s.ReplyAsync("POST /1.0/cluster/members", op)
		s.MustFail(t, "Error: The server does not support a mesh port in a join token\nHint: omit that option\n", "", args...)

		op.Metadata["meshPort"] = 51820
		s.ReplyAsync("POST /1.0/cluster/members", op)
		s.MustRun(t, "", args...)
		if got := s.Body(t, "POST /1.0/cluster/members"); !strings.Contains(got, `"mesh_port":51820`) {
			t.Errorf("%s sent %s", command, got)
		}
	}
}
