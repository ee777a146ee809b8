package cluster_test

import (
	"strings"
	"testing"

	"incusd/api"
	"incusd/cmd/incus/internal/clitest"
)

func TestEvacuateRequiresConfirmation(t *testing.T) {
	s := clitest.Clustered(t)
	const question = `Are you sure you want to evacuate cluster member "node1"? (yes/no) [default=no]: `
	for _, answer := range []string{"no\n", "\n"} {
		if got := s.MustRun(t, answer, "cluster", "evacuate", "node1"); got != question {
			t.Errorf("it printed %q", got)
		}
	}
	s.WantNoWrites(t)
	s.Refuse("POST /1.0/cluster/members/node1/state", 400, "Cluster member is already restored", nil)
	if s.Run("yes\n", "cluster", "restore", "node1") || !strings.Contains(s.Stderr.String(), "Error: Cluster member is already restored") {
		t.Errorf("it printed %q", &s.Stderr)
	}
	if !strings.Contains(s.Stdout.String(), `restore cluster member "node1"?`) {
		t.Errorf("it asked %q", &s.Stdout)
	}
}

func TestRoleExplainShowsOneOrAll(t *testing.T) {
	s := clitest.Clustered(t)
	s.Reply("GET /internal/cluster/roles", []api.ClusterMemberRole{
		{ServerName: "node1", Role: "database", Leader: true, Message: "voter: one of 1 voter; leader"},
		{ServerName: "node2", Role: "database-standby", Message: "stand-by: 1 of 2; promoted if a voter fails"},
	})
	all := "node1,database,voter: one of 1 voter; leader\nnode2,database-standby,stand-by: 1 of 2; promoted if a voter fails\n"
	if got := s.MustRun(t, "", "cluster", "role", "explain", "--format", "csv"); got != all {
		t.Errorf("got %q", got)
	}
	if got := s.MustRun(t, "", "cluster", "role", "explain", "node2", "-f", "csv", "-c", "nl"); got != "node2,NO\n" {
		t.Errorf("got %q", got)
	}
	s.MustFail(t, "Error: Cluster member not found\nHint: see incus cluster list for the names\n", "", "cluster", "role", "explain", "node9")
}

func TestDryRunPrintsThePlanAndChangesNothing(t *testing.T) {
	s := clitest.Clustered(t)
	const route = "GET /internal/cluster/members/node1/evacuation"
	s.Reply(route, []api.ClusterEvacuationStep{
		{Project: "default", Instance: "c1", Action: "migrate", Target: "node2", Reason: "only eligible member", Excluded: []api.ClusterExclusion{{Member: "node3", Reason: "offline"}}},
		{Project: "web", Instance: "c2", Action: "stop", Reason: "cluster.evacuate is stop"},
		{Project: "web", Instance: "db", Action: "keep-replica", Reason: "it is the holder", Unprotected: "no third member"},
	})
	got := s.MustRun(t, "", "cluster", "evacuate", "node1", "--dry-run", "--format", "csv")
	if got != "default,c1,migrate,node2,\"only eligible member\nnot node3: offline\"\nweb,c2,stop,,cluster.evacuate is stop\n"+
		"web,db,keep-replica,,\"it is the holder\nnot protected afterwards: no third member\"\n" {
		t.Errorf("it printed %q", got)
	}
	s.Refuse(route, 404, "not found", nil)
	for args, want := range map[string]string{"--dry-run": "not found", "--format=csv": "--format requires --dry-run"} {
		if s.Run("", "cluster", "evacuate", "node1", "--force", args) || !strings.Contains(s.Stderr.String(), want) {
			t.Errorf("with %s it printed %q", args, &s.Stderr)
		}
	}
	s.WantNoWrites(t)
}
