package moves_test

import (
	"strings"
	"testing"

	"incusd/api"
	"incusd/internal/clustertest/fixture"
	"incusd/internal/state"
	"incusd/internal/workload/replication"
)

// newProtectedBed is an evacuationBed whose m2 runs the protected "db", with its replica on m3.
func newProtectedBed(t *testing.T) *evacuationCluster {
	b := newEvacuationCluster(t, nil)
	b.launch("db", "m2", withKey(state.ReplicationInterval, "1m"), withKey(state.ReplicationTarget, "m3"), withKey(state.ReplicationFailover, "auto"))
	b.Eventually("db is protected", func() error { return b.checkProtection("m2", "m3", api.FailoverProtected) })
	return b
}

func (b *evacuationCluster) checkProtection(owner, holder, failover string) error {
	var r api.Replica
	fixture.Must(b.t, b.m1.Do(b.Context(), "GET", "/1.0/instances/db/replica", nil, &r))
	if r.Owner != owner || r.Holder != holder || r.Failover != failover || r.AgeSeconds < 0 {
		return api.Errorf(api.Internal, "the replica is %+v", r)
	}
	return nil
}

func (b *evacuationCluster) setTarget(target string) {
	fixture.Must(b.t, b.m1.Do(b.Context(), "PATCH", "/1.0/instances/db", map[string]any{"config": map[string]string{state.ReplicationTarget: target}}, nil))
}

// requireMaintenance requires that the plan of an evacuation and its notes give the same reason why db is unprotected, or none.
func (b *evacuationCluster) requireMaintenance(member, action, unprotected string) {
	b.t.Helper()
	var steps []api.ClusterEvacuationStep
	fixture.Must(b.t, b.m1.Do(b.Context(), "GET", "/internal/cluster/members/"+member+"/evacuation", nil, &steps))
	if len(steps) != 1 || steps[0].Action != action || steps[0].Unprotected != unprotected {
		b.t.Errorf("the plan for %s is %+v", member, steps)
	}
	notes, err := b.maintain(b.m1, "evacuate", member, "")
	fixture.Must(b.t, err)
	if _, got, _ := strings.Cut(notes, `Not protected: "db" in project "default": `); got != unprotected {
		b.t.Errorf("the evacuation of %s says %q", member, notes)
	}
}

func (b *evacuationCluster) requireQuietRestore(member string) {
	b.t.Helper()
	if notes, err := b.maintain(b.m1, "restore", member, ""); err != nil || notes != "" {
		b.t.Errorf("the restoration of %s: %q, %v", member, notes, err)
	}
}

func TestMaintenanceReturnsWhenTheContainersAreProtectedAgain(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		b := newProtectedBed(t)
		b.requireMaintenance("m2", api.EvacuationMigrate, "")
		fixture.Must(t, b.checkProtection("m3", "m1", api.FailoverProtected))
		b.requireQuietRestore("m2")
		fixture.Must(t, b.checkProtection("m2", "m3", api.FailoverProtected))
		b.setTarget("")
		b.requireMaintenance("m3", api.EvacuationMoveReplica, "")
		fixture.Must(t, b.checkProtection("m2", "m1", api.FailoverProtected))
	})
}

func TestMaintenanceNamesTheContainersThatStayUnprotected(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		b := newProtectedBed(t)
		b.requireMaintenance("m3", api.EvacuationKeepReplica,
			`its replica stays on the evacuated member "m3", because no other member matches replication.target=m3`)
		b.requireQuietRestore("m3")
		fixture.Must(t, b.checkProtection("m2", "m3", api.FailoverProtected))

		b.mustMaintain(b.m1, "evacuate", "m1", "")
		b.requireMaintenance("m2", api.EvacuationMigrate, `its replica stays on the evacuated member "m2", because m1 is evacuated`)
		fixture.Must(t, b.checkProtection("m3", "m2", api.FailoverUnprotected))
		b.requireQuietRestore("m2")
		fixture.Must(t, b.checkProtection("m2", "m3", api.FailoverProtected))
	})
}

func TestMaintenanceReportsAFirstRoundThatFails(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		b := newProtectedBed(t)
		b.setTarget("")
		held := &firstToReach{point: replication.PointReceived, caught: make(chan string, 1), release: make(chan error, 1)}
		held.release <- fixture.ErrCrash
		b.hold.Store(held)
		notes, err := b.maintain(b.m1, "evacuate", "m3", "")
		if err != nil || !strings.Contains(notes, `Not protected: "db" in project "default": the holder has not committed`) {
			t.Errorf("the evacuation: %q, %v", notes, err)
		}
	})
}

func TestOwnerOfAProtectedContainerIsEmptiedAndRemoved(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		b := newProtectedBed(t)
		fixture.Must(t, b.m1.Run(b.Context(), "POST", "/internal/cluster/members/m2/empty", nil))
		fixture.Must(t, b.m1.Do(b.Context(), "DELETE", "/1.0/cluster/members/m2", nil, nil))
		b.Eventually("the replica is complete", func() error { return b.checkProtection("m3", "m1", api.FailoverUnprotected) }) // two members
	})
}
