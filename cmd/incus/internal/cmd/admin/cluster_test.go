package admin_test

import (
	"strings"
	"testing"

	"incusd/api"
	"incusd/cmd/incus/internal/clitest"
)

func TestTransferLeaderPrintsTheNewLeader(t *testing.T) {
	s := clitest.Clustered(t)
	s.Reply("POST /internal/cluster/transfer-leader", api.ClusterLeader{Member: "node2"})
	for _, args := range [][]string{{"node2"}, nil} {
		if got := s.MustRun(t, "", append([]string{"admin", "cluster", "transfer-leader"}, args...)...); got != "Member node2 is now the leader\n" {
			t.Errorf("got %q", got)
		}
	}
	s.Refuse("POST /internal/cluster/transfer-leader", 400, `Cluster member "node3" cannot lead: it is not a voter`, nil)
	if s.Run("", "admin", "cluster", "transfer-leader", "node3") || !strings.Contains(s.Stderr.String(), `"node3" cannot lead: it is not a voter`) {
		t.Errorf("it printed %q", &s.Stderr)
	}
}

func TestDestructiveClusterCommandsRequireConfirmation(t *testing.T) {
	s := clitest.Clustered(t)
	s.Reply("PUT /1.0/cluster", map[string]any{})
	s.Reply("POST /internal/cluster/reset", nil)
	for command, done := range map[string]string{"disable": "Clustering disabled\n", "reset": "This server is now standalone\n"} {
		s.MustFail(t, "Error: User aborted operation\n", "no\n", "admin", "cluster", command)
		if got := s.MustRun(t, "yes\n", "admin", "cluster", command); !strings.HasSuffix(got, "? (yes/no): "+done) {
			t.Errorf("%s prints %q", command, got)
		}
		if got := s.MustRun(t, "", "admin", "cluster", command, "--yes"); got != done {
			t.Errorf("%s prints %q", command, got)
		}
	}
}

func TestClusterDisableWarnsOfDataLossIfOtherMembersExist(t *testing.T) {
	s := clitest.Clustered(t)
	s.Reply("PUT /1.0/cluster", map[string]any{})
	const question = "Are you sure you want to disable clustering on node1? (yes/no): "
	if got := s.MustRun(t, "yes\n", "admin", "cluster", "disable"); got != "node1 is not the only member: it leaves the cluster and becomes an empty standalone server.\n"+question+"Clustering disabled\n" {
		t.Errorf("prints %q", got)
	}
	s.Reply("GET /1.0/cluster/members", []api.ClusterMember{{ServerName: "node1"}})
	if got := s.MustRun(t, "yes\n", "admin", "cluster", "disable"); got != question+"Clustering disabled\n" {
		t.Errorf("prints %q", got)
	}
}
