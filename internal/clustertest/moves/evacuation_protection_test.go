package moves_test

import (
	"strings"
	"testing"
	"time"

	"incusd/api"
	"incusd/internal/clustertest/fixture"
	"incusd/internal/state"
	"incusd/internal/workload/replication"
)

// newProtectedCluster is an evacuationCluster whose m2 runs the protected "db", with its replica on m3.
func newProtectedCluster(t *testing.T) *evacuationCluster {
	c := newEvacuationCluster(t, nil)
	c.launch("db", "m2", withKey(state.ReplicationInterval, "1m"),
		withKey(state.ReplicationTarget, "m3"), withKey(state.ReplicationFailover, "auto"))
	c.Eventually("db is protected", func() error { return c.checkProtection("m2", "m3", api.FailoverProtected) })
	return c
}

func (c *evacuationCluster) checkProtection(owner, holder, failover string) error {
	var r api.Replica
	fixture.Must(c.t, c.m1.Do(c.Context(), "GET", "/1.0/instances/db/replica", nil, &r))
	if r.Owner != owner || r.Holder != holder || r.Failover != failover || r.AgeSeconds < 0 {
		return api.Errorf(api.Internal, "the replica is %+v", r)
	}
	return nil
}

func (c *evacuationCluster) setTarget(target string) {
	patch := map[string]any{"config": map[string]string{state.ReplicationTarget: target}}
	fixture.Must(c.t, c.m1.Do(c.Context(), "PATCH", "/1.0/instances/db", patch, nil))
}

// requireMaintenance requires that the plan of an evacuation and its notes give the same reason why db is unprotected, or none.
func (c *evacuationCluster) requireMaintenance(member, action, unprotected string) {
	c.t.Helper()
	var steps []api.ClusterEvacuationStep
	fixture.Must(c.t, c.m1.Do(c.Context(), "GET", "/internal/cluster/members/"+member+"/evacuation", nil, &steps))
	if len(steps) != 1 || steps[0].Action != action || steps[0].Unprotected != unprotected {
		c.t.Errorf("the plan for %s is %+v", member, steps)
	}
	notes, err := c.maintain(c.m1, "evacuate", member, "")
	fixture.Must(c.t, err)
	if _, got, _ := strings.Cut(notes, `Not protected: "db" in project "default": `); got != unprotected {
		c.t.Errorf("the evacuation of %s says %q", member, notes)
	}
}

func (c *evacuationCluster) requireQuietRestore(member string) {
	c.t.Helper()
	if notes, err := c.maintain(c.m1, "restore", member, ""); err != nil || notes != "" {
		c.t.Errorf("the restoration of %s: %q, %v", member, notes, err)
	}
}

func TestMaintenanceReturnsWhenTheContainersAreProtectedAgain(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := newProtectedCluster(t)
		c.requireMaintenance("m2", api.EvacuationMigrate, "")
		fixture.Must(t, c.checkProtection("m3", "m1", api.FailoverProtected))
		c.requireQuietRestore("m2")
		fixture.Must(t, c.checkProtection("m2", "m3", api.FailoverProtected))
		c.setTarget("")
		c.requireMaintenance("m3", api.EvacuationMoveReplica, "")
		fixture.Must(t, c.checkProtection("m2", "m1", api.FailoverProtected))
	})
}

func TestMaintenanceNamesTheContainersThatStayUnprotected(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := newProtectedCluster(t)
		c.requireMaintenance("m3", api.EvacuationKeepReplica,
			`its replica stays on the evacuated member "m3", because no other member matches replication.target=m3`)
		c.requireQuietRestore("m3")
		fixture.Must(t, c.checkProtection("m2", "m3", api.FailoverProtected))

		c.mustMaintain(c.m1, "evacuate", "m1", "")
		c.requireMaintenance("m2", api.EvacuationMigrate, `its replica stays on the evacuated member "m2", because m1 is evacuated`)
		fixture.Must(t, c.checkProtection("m3", "m2", api.FailoverUnprotected))
		c.requireQuietRestore("m2")
		fixture.Must(t, c.checkProtection("m2", "m3", api.FailoverProtected))
	})
}

func TestMaintenanceReportsAFirstRoundThatFails(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := newProtectedCluster(t)
		c.setTarget("")
		held := &firstToReach{point: replication.PointReceived, caught: make(chan string, 1), release: make(chan error, 1)}
		held.release <- fixture.ErrCrash
		c.hold.Store(held)
		notes, err := c.maintain(c.m1, "evacuate", "m3", "")
		if err != nil || !strings.Contains(notes, `Not protected: "db" in project "default": the holder has not committed`) {
			t.Errorf("the evacuation: %q, %v", notes, err)
		}
	})
}

func TestEvacuatedOwnerThatCannotStoreTheFirstRoundIsReplaced(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := newProtectedCluster(t)
		c.setTarget("")
		former := c.Servers()[1]
		former.Containers.FailOn(func(action, _ string) error {
			return map[string]error{"receive": api.Errorf(api.DiskFull, "the pool is full")}[action]
		})
		c.mustMaintain(c.m1, "evacuate", "m1", "") // so that the replica stays on m2
		_, err := c.maintain(c.m1, "evacuate", "m2", "")
		fixture.Must(t, err)
		c.mustMaintain(c.m1, "restore", "m1", "")
		c.Advance(3 * time.Minute) // several rounds to m2 fail
		c.Eventually("db is protected", func() error { return c.checkProtection("m3", "m1", api.FailoverProtected) })
	})
}

func TestOwnerOfAProtectedContainerIsEmptiedAndRemoved(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := newProtectedCluster(t)
		fixture.Must(t, c.m1.Run(c.Context(), "POST", "/internal/cluster/members/m2/empty", nil))
		fixture.Must(t, c.m1.Do(c.Context(), "DELETE", "/1.0/cluster/members/m2", nil, nil))
		c.Eventually("the replica is complete", func() error {
			return c.checkProtection("m3", "m1", api.FailoverUnprotected)
		}) // two members
	})
}
