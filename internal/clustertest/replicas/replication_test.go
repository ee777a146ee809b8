package replicas_test

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"incusd/api"
	"incusd/internal/clustertest"
	"incusd/internal/clustertest/fixture"
	"incusd/internal/state"
	"incusd/internal/workload/replication"
)

// A replicaCluster is a fixture.MoveCluster whose c1 runs on m2, and is replicated to m3. The interval is long, so
// only the tests start rounds.
type replicaCluster struct{ *fixture.MoveCluster }

func newReplicaCluster(t *testing.T) replicaCluster {
	c := replicaCluster{fixture.NewMoveCluster(t)}
	for _, s := range c.Servers() {
		s.Containers.OnPower = nil // a takeover loses data, and does not stop a partitioned container
	}
	c.configure(state.ReplicationInterval, "24h", state.ReplicationTarget, "m3")
	c.requireRoles("m2", "m3") // a requested round could overtake the first scheduled one, which would then carry later writes
	c.write("first")
	c.mustSync()
	return c
}

func (c replicaCluster) configure(pairs ...string) {
	c.T.Helper()
	config := map[string]string{}
	for pair := range slices.Chunk(pairs, 2) {
		config[pair[0]] = pair[1]
	}
	fixture.Must(c.T, c.Leader().Do(c.Context(), "PATCH", "/1.0/instances/c1", map[string]any{"config": config}, nil))
}

func (c replicaCluster) post(via *clustertest.Server, action string) error {
	return via.Run(c.Context(), "POST", "/1.0/instances/c1/replica", api.ReplicaPost{Action: action})
}

func (c replicaCluster) mustSync() {
	c.T.Helper()
	fixture.Must(c.T, c.post(c.Owner(), api.ReplicaSync))
}

func (c replicaCluster) replica() (r api.Replica) {
	c.T.Helper()
	fixture.Must(c.T, c.Leader().Do(c.Context(), "GET", "/1.0/instances/c1/replica", nil, &r))
	return r
}

// files returns the marker files in the root volume and in the custom volume of an instance.
func (c replicaCluster) files(name string) []string {
	leader := c.Leader()
	i := fixture.InstanceRow(leader, name)
	pools := filepath.Join(fixture.ServerNamed(c.Cluster, leader.View().MemberName(i.MemberID)).Dir(), "storage-pools")
	_, devices := leader.View().Expand(i)
	return []string{
		filepath.Join(pools, state.RootPool(devices), "containers", i.Root(), "rootfs/marker"),
		filepath.Join(pools, "local/custom/default_"+i.Devices["data"]["source"], "marker"),
	}
}

func (c replicaCluster) write(text string) {
	c.T.Helper()
	for _, file := range c.files("c1") {
		fixture.Must(c.T, os.WriteFile(file, []byte(text), 0o600))
	}
}

// requireData requires that both volumes of an instance have the same one of the texts.
func (c replicaCluster) requireData(name string, oneOf ...string) {
	c.T.Helper()
	files := c.files(name)
	root, _ := os.ReadFile(files[0])
	data, _ := os.ReadFile(files[1])
	if string(root) != string(data) || !slices.Contains(oneOf, string(root)) {
		c.T.Fatalf("%s has %q in its root and %q in its volume, want one of %q in both", name, root, data, oneOf)
	}
}

func (c replicaCluster) requireRoles(owner, holder string) {
	c.T.Helper()
	c.Eventually("the replica is current", func() error {
		r := c.replica()
		if r.Owner != owner || r.Holder != holder || r.State != api.ReplicaCurrent {
			return fmt.Errorf("it is %+v", r)
		}
		for _, s := range c.Running() {
			if running := s.Containers.Running(); (len(running) == 1) != (s.Host == owner) {
				return fmt.Errorf("%s runs %v", s.Host, running)
			}
		}
		return nil
	})
}

func (c replicaCluster) diverged() (all []api.DivergedCopy) {
	c.T.Helper()
	fixture.Must(c.T, c.Leader().Do(c.Context(), "GET", "/1.0/diverged-copies?recursion=1", nil, &all))
	return all
}

// crash kills a member and its containers, and waits until the others have noticed.
func (c replicaCluster) crash(s *clustertest.Server) {
	s.Kill()
	s.Containers.PowerCut()
	c.Eventually("the member is offline", func() error {
		return map[bool]error{false: errors.New("it is online")}[c.Leader().Offline(s.Host)]
	})
}

// crashAt kills the first member that reaches a failpoint during trigger, and returns it.
func (c replicaCluster) crashAt(point string, trigger func()) *clustertest.Server {
	c.T.Helper()
	held, done := &fixture.HeldPoint{Point: point, Caught: make(chan struct{}), Release: make(chan error, 1)}, make(chan struct{})
	c.Hold.Store(held)
	go func() { defer close(done); trigger() }()
	select {
	case <-held.Caught:
	case <-time.After(5 * time.Minute):
		c.T.Fatalf("no member has reached %s", point)
	}
	victim, killed := fixture.ServerNamed(c.Cluster, held.Host), make(chan struct{})
	go func() { victim.Kill(); close(killed) }()
	c.Eventually("the victim is down", func() error { return map[bool]error{true: errors.New("it runs")}[victim.Runs()] })
	held.Release <- fixture.ErrCrash
	<-killed
	<-done
	return victim
}

// requireNothingLeft ends the replication, and requires that every host has exactly the volumes that its rows name.
func (c replicaCluster) requireNothingLeft() {
	c.T.Helper()
	c.configure(state.ReplicationInterval, "")
	c.RequireSettled("the replica is deleted")
	c.Eventually("the indexes of the checkpoints are deleted", func() error {
		for _, s := range c.Servers() {
			if indexes, _ := filepath.Glob(filepath.Join(s.Dir(), "transfers/*")); len(indexes) > 0 {
				return fmt.Errorf("%s keeps %q", s.Host, indexes)
			}
		}
		return nil
	})
}

//test:quick
func TestTakeoverKeepsTheOwnersWritesAndReversesTheRoles(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := newReplicaCluster(t)
		m1, m2 := c.Servers()[0], c.Servers()[1]
		if err := c.post(m1, api.ReplicaTakeOver); !errors.Is(err, api.MemberOnline) {
			t.Fatalf("a takeover from a live owner: %v", err)
		}
		c.write("unreplicated")
		fixture.Must(t, m2.Run(c.Context(), "POST", "/1.0/instances/c1/snapshots", api.InstanceSnapshotsPost{Name: "late"}))
		c.crash(m2)
		fixture.Must(t, c.post(m1, api.ReplicaTakeOver))
		c.requireData("c1", "first")
		c.write("promoted")

		c.Net.Isolate("m2", "m1", "m3") // it boots with a row that still names it as the owner
		m2.MustStart()
		c.Consistently(20*time.Second, "the former owner starts nothing", func() error { return fixture.CheckRunning(m2) })
		put := api.InstanceStatePut{Action: "start"}
		if err := m2.Run(c.Context(), "PUT", "/1.0/instances/c1/state", put); !errors.Is(err, api.NoQuorum) ||
			len(m2.Containers.Running()) > 0 {
			t.Fatalf("the former owner runs %v; a local start: %v", m2.Containers.Running(), err)
		}
		c.Net.Heal()
		c.requireRoles("m3", "m2")
		c.Eventually("the warning is raised", func() error {
			return map[bool]error{true: errors.New("it is not")}[len(m1.View().OpenWarnings(state.WarnDiverged)) == 0]
		})

		fixture.Must(t, m1.Run(c.Context(), "POST", "/1.0/diverged-copies/"+c.diverged()[0].ID, api.DivergedCopyPost{Name: "old"}))
		fixture.Must(t, m1.Run(c.Context(), "PUT", "/1.0/instances/old", api.InstancePut{Restore: "late"}))
		c.requireData("old", "unreplicated")
		c.write("newest")
		fixture.Must(t, c.post(m1, api.ReplicaSwitchOver))
		if r := c.replica(); r.State != api.ReplicaCurrent {
			t.Errorf("a switchover returns with nothing to promote: %+v", r)
		}
		c.requireRoles("m2", "m3")
		c.requireData("c1", "newest")
		fixture.Must(t, m1.Run(c.Context(), "PUT", "/1.0/instances/c1", api.InstancePut{Restore: "before"}))
		fixture.Must(t, m1.Run(c.Context(), "PUT", "/1.0/instances/old/state", api.InstanceStatePut{Action: "start"}))
		fixture.Must(t, m1.Run(c.Context(), "PUT", "/1.0/instances/old/state", api.InstanceStatePut{Action: "stop"}))
		c.requireNothingLeft()
	})
}

func TestLostHolderIsReplacedAndARemovedOwnerLosesNoInstance(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := newReplicaCluster(t)
		m1, m2, m3 := c.Servers()[0], c.Servers()[1], c.Servers()[2]
		c.configure(state.ReplicationTarget, "")
		c.crash(m3)
		c.Advance(30 * time.Second) // the delay before a holder is replaced
		c.requireRoles("m2", "m1")
		m3.MustStart()
		c.Eventually("the former holder has deleted its replica", func() error { return fixture.CheckPools(m3) })

		c.crash(m2)
		fixture.Must(t, m3.Do(c.Context(), "DELETE", "/1.0/cluster/members/m2?force=1", nil, nil))
		c.requireRoles("m1", "m3")
		c.requireData("c1", "first")
		if !slices.ContainsFunc(m1.View().AuditAfter(0), func(e *api.AuditEntry) bool {
			return e.Action == "promote" && e.Detail == state.PromotedByRemoval
		}) {
			t.Error("the audit log lacks the promotion")
		}
	})
}

func TestEvacuationUsesTheReplicaAndMovesKeepIt(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := newReplicaCluster(t)
		m1 := c.Servers()[0]
		c.write("evacuated")
		body := api.ClusterMemberStatePost{Action: "evacuate", Mode: "migrate"}
		fixture.Must(t, m1.Run(c.Context(), "POST", "/1.0/cluster/members/m2/state", body))
		c.requireRoles("m3", "m2")
		fixture.Must(t, m1.Run(c.Context(), "POST", "/1.0/cluster/members/m2/state", api.ClusterMemberStatePost{Action: "restore"}))
		c.requireRoles("m2", "m3")

		fixture.Must(t, c.Move(m1, "m1", api.InstancePost{}))
		c.requireRoles("m1", "m3")
		fixture.Must(t, c.Move(m1, "m3", api.InstancePost{Pool: "fast", InstanceOnly: true}))
		c.requireRoles("m3", "m1")
		fixture.Must(t, c.Move(m1, "m1", api.InstancePost{Pool: "local"}))
		c.requireRoles("m1", "m3")
		c.crash(m1)
		fixture.Must(t, c.post(c.Leader(), api.ReplicaTakeOver))
		c.requireData("c1", "evacuated")
		m1.MustStart()
		c.requireRoles("m3", "m1")
		fixture.Must(t, m1.Run(c.Context(), "DELETE", "/1.0/diverged-copies/"+c.diverged()[0].ID, nil))
		c.requireNothingLeft()
		if all := fixture.Activity(c.Cluster, "instances/c1/diverged-copies"); len(all) != 1 || all[0].Action != "discard" {
			t.Errorf("the audit log has %+v about the diverged copies of c1", all)
		}
	})
}

func TestRoundsShareTheirCommitsAndReportFailures(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c, d, _ := fixture.NewClusterWithActionLog(t)
		owner, holder := d.Server, fixture.ServerNamed(c, "m3")
		const instances = 6
		for n := range instances {
			post := fixture.EmptyInstance(fmt.Sprint("r", n))
			post.Config = api.ConfigMap{state.ReplicationInterval: "10s", state.ReplicationTarget: "m3"}
			fixture.Must(t, owner.Run(c.Context(), "POST", "/1.0/instances?target=m2", post))
		}
		requireAll := func(want, failure string) {
			t.Helper()
			c.Eventually("all replicas are "+want, func() error {
				var all []api.Replica
				fixture.Must(t, owner.Do(c.Context(), "GET", "/1.0/replicas?recursion=1", nil, &all))
				if len(all) != instances || slices.ContainsFunc(all, func(r api.Replica) bool {
					return r.State != want || !strings.Contains(r.Failure, failure)
				}) {
					return fmt.Errorf("they are %+v", all)
				}
				return nil
			})
		}
		requireAll(api.ReplicaCurrent, "")
		var rounds atomic.Int32
		holder.Containers.FailOn(func(string, string) error { rounds.Add(1); return nil })
		before := owner.View().Index()
		c.Advance(30 * time.Second) // several rounds of each instance
		if entries := owner.View().Index() - before; rounds.Load() < 2*instances || entries > 4 {
			t.Errorf("%d rounds took %d log entries", rounds.Load(), entries)
		}

		holder.Containers.FailOn(func(string, string) error { return errors.New("no space left") })
		requireAll(api.ReplicaFailing, "no space left")
		c.Settles(time.Minute, "each replica is a problem", func() error {
			return fixture.CheckEqual(len(owner.View().ReplicaProblems(time.Now())), instances)
		})
		holder.Containers.FailOn(nil)
		requireAll(api.ReplicaCurrent, "")
	})
}

func TestHolderLeavesTheOwnersFailureDomainAndSurvivesAQuorumRecovery(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := newReplicaCluster(t)
		m1, m2, m3 := c.Servers()[0], c.Servers()[1], c.Servers()[2]
		c.configure(state.ReplicationTarget, "")
		fixture.Must(t, m1.Do(c.Context(), "PATCH", "/1.0/cluster/members/m1", map[string]any{"failure_domain": "rack2"}, nil))
		c.requireRoles("m2", "m1")

		m2.Kill()
		m3.Kill()
		m1.Stop()
		fixture.Must(t, m1.Recover(c.Context(), true, nil))
		m1.MustStart()
		fixture.Must(t, c.post(c.Leader(), api.ReplicaTakeOver))
		c.requireData("c1", "first")
		if len(m1.Containers.Running()) != 1 {
			t.Error("the promoted container does not run")
		}
	})
}

func TestHolderKeepsItsReplicaUntilItsSuccessorHasOne(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := newReplicaCluster(t)
		m1, m2, m3 := c.Servers()[0], c.Servers()[1], c.Servers()[2]
		c.configure(state.ReplicationTarget, "")
		failFirstRound := func() {
			held := &fixture.HeldPoint{Point: replication.PointReceived, Caught: make(chan struct{}), Release: make(chan error, 1)}
			held.Release <- errors.New("no space left")
			c.Hold.Store(held)
			c.crash(m3)
			c.EventuallyWithin(time.Minute, "a round to the next holder is not committed", func() error {
				return map[bool]error{false: errors.New("not yet")}[c.replica().NextHolder == "m1" && c.Hold.Load() == nil]
			})
		}
		failFirstRound()
		m3.MustStart()
		c.Eventually("the holder keeps its role", func() error { return fixture.CheckPools(m1) })
		c.requireRoles("m2", "m3")

		failFirstRound()
		m2.Kill()
		m2.Containers.PowerCut()
		m3.MustStart()
		c.Eventually("the holder takes over", func() error { return c.post(m3, api.ReplicaTakeOver) })
		c.requireData("c1", "first")
		m2.MustStart()
		c.requireRoles("m3", "m2")
		fixture.Must(t, m1.Run(c.Context(), "DELETE", "/1.0/diverged-copies/"+c.diverged()[0].ID, nil))
		c.requireNothingLeft()
	})
}

func TestFreezeOfARoundIsNotShown(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := newReplicaCluster(t)
		m2 := c.Owner()
		id := fixture.InstanceRow(m2, "c1").ID
		for want, freeze := range []func(context.Context, string) error{m2.Containers.Hold, m2.Containers.Freeze} {
			fixture.Must(t, freeze(c.Context(), id))
			var i api.Instance
			fixture.Must(t, m2.Do(c.Context(), "GET", "/1.0/instances/c1", nil, &i))
			if i.Status != []string{"Running", "Frozen"}[want] {
				t.Errorf("after freeze %d the status is %s", want, i.Status)
			}
			fixture.Must(t, m2.Containers.Release(id))
		}
	})
}

func TestReplicaOfAForgottenInstanceIsSalvaged(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := newReplicaCluster(t)
		m2, m3 := c.Servers()[1], c.Servers()[2]
		holder := m3.Client()
		defer holder.Close()
		scan := func() []api.RecoverVolume {
			found, err := holder.ScanPools(c.Context(), api.RecoverPost{})
			fixture.Must(t, err)
			return append(found.Skipped, found.UnknownVolumes...)
		}
		if found := scan(); len(found) > 0 {
			t.Fatalf("a replica counts as unknown: %+v", found)
		}
		fixture.Must(t, m2.Run(c.Context(), "PUT", "/1.0/instances/c1/state", api.InstanceStatePut{Action: "stop"}))
		fixture.Must(t, m2.Run(c.Context(), "DELETE", "/1.0/instances/c1/record", nil))
		var copies []string
		for range 2 {
			result, err := holder.RecoverPools(c.Context(), api.RecoverPost{Salvage: true})
			fixture.Must(t, err)
			for _, v := range result.UnknownVolumes {
				if strings.Contains(v.Note, "former replica") {
					copies = append(copies, v.Reference)
				}
			}
		}
		if len(copies) != 2 {
			t.Fatalf("two salvages have created %q", copies)
		}
		for _, v := range scan() {
			fixture.Must(t, holder.DiscardUnknown(c.Context(), v.Reference))
		}
		fixture.Must(t, fixture.CheckPools(m3))
		for n, file := range []string{"rootfs/marker", "marker"} {
			path := filepath.Join(m3.Dir(), "storage-pools", slices.Sorted(slices.Values(copies))[n], file)
			if data, err := os.ReadFile(path); string(data) != "first" {
				t.Errorf("a copy has %q: %v", data, err)
			}
		}
	})
}

func TestHolderPassesOnItsReplicaBeforeItLeaves(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := newReplicaCluster(t)
		m1, m2, m3 := c.Servers()[0], c.Servers()[1], c.Servers()[2]
		c.configure(state.ReplicationTarget, "")
		for _, step := range []struct {
			leaves *clustertest.Server
			holder string
		}{{m3, "m1"}, {m1, ""}} {
			begun := time.Now()
			fixture.Must(t, m2.Do(c.Context(), "DELETE", "/1.0/cluster/members/"+step.leaves.Host, nil, nil))
			var r api.Replica
			fixture.Must(t, m2.Do(c.Context(), "GET", "/1.0/instances/c1/replica", nil, &r))
			if r.Holder != step.holder || r.HolderOnline != (r.Holder != "") ||
				(r.AgeSeconds >= 0) != r.HolderOnline || time.Since(begun) > 20*time.Second {
				t.Errorf("%s has left after %v, and the replica is %+v", step.leaves.Host, time.Since(begun), r)
			}
			if left, _ := filepath.Glob(filepath.Join(step.leaves.Dir(), "storage-pools/*/snapshots/*")); len(left) > 0 {
				t.Errorf("%s keeps %q", step.leaves.Host, left)
			}
		}
	})
}
