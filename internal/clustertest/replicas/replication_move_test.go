package replicas_test

import (
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"

	"incusd/api"
	"incusd/internal/clustertest"
	"incusd/internal/clustertest/fixture"
	"incusd/internal/state"
	"incusd/internal/workload/moves"
	"incusd/internal/workload/replication"
)

// holdAt returns a point that blocks the next member that reaches it.
func (c replicaCluster) holdAt(point string) *fixture.HeldPoint {
	held := &fixture.HeldPoint{Point: point, Caught: make(chan struct{}), Release: make(chan error, 1)}
	c.Hold.Store(held)
	return held
}

// beginMove runs a move of c1 in the background. Unlike the context of a test, it has no timeout.
func (c replicaCluster) beginMove(target string, post api.InstancePost) <-chan error {
	done := make(chan error, 1)
	post.Migration, post.Refresh = true, true
	go func() { done <- c.Servers()[0].Run(c.T.Context(), "POST", "/1.0/instances/c1?target="+target, post) }()
	return done
}

// requireReplicated writes a text, and requires that the holder has committed it within two intervals of 10 seconds.
func (c replicaCluster) requireReplicated(holder *clustertest.Server, text string) {
	c.T.Helper()
	c.write(text)
	c.Advance(20 * time.Second)
	r, _ := holder.View().Replication(fixture.InstanceRow(holder, "c1").ID)
	c.Eventually("the holder has the round that its row names", func() error {
		r, _ = holder.View().Replication(r.Instance)
		chain := state.ReplicaChain(r.Instance, r.Instance)
		files, _ := filepath.Glob(filepath.Join(holder.Dir(),
			fmt.Sprintf("storage-pools/local/snapshots/round-%s-%d-*/rootfs/marker", chain, r.Last.Number)))
		if len(files) != 1 {
			return fmt.Errorf("it has %q", files)
		}
		if got, _ := os.ReadFile(files[0]); string(got) != text || time.Since(r.Last.CapturedAt) > 20*time.Second {
			c.T.Fatalf("the replica of %v has %q, want %q", r.Last.CapturedAt, got, text)
		}
		return nil
	})
}

func TestRoundsContinueDuringAMove(t *testing.T) {
	for name, c := range map[string]struct {
		target, pool, point, owner, holder string
		stopped                            bool
	}{
		"to a third member": {target: "m1", point: moves.PointPrecopied, owner: "m1", holder: "m3"},
		"to another pool":   {pool: "fast", point: moves.PointPrecopied, owner: "m2", holder: "m3"},
		"to the holder":     {target: "m3", point: moves.PointPrecopied, owner: "m3", holder: "m2"},
		"while stopped":     {target: "m3", point: moves.PointStopped, owner: "m3", holder: "m2", stopped: true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			fixture.Virtual(t, func(t *testing.T) {
				f := newReplicaCluster(t)
				m2, m3 := f.Servers()[1], f.Servers()[2]
				f.configure(state.ReplicationInterval, "10s")
				if c.stopped {
					fixture.Must(t, m2.Run(f.Context(), "PUT", "/1.0/instances/c1/state", api.InstanceStatePut{Action: "stop"}))
				}
				held := f.holdAt(c.point)
				done := f.beginMove(c.target, api.InstancePost{Pool: c.pool})
				<-held.Caught
				f.requireReplicated(m3, "during the move")
				if err := f.post(m2, api.ReplicaVerify); !errors.Is(err, api.InstanceBusy) {
					t.Errorf("a verification during the move: %v", err)
				}
				f.write("last")
				held.Release <- nil
				fixture.Must(t, <-done)
				f.requireData("c1", "last")
				if c.stopped {
					fixture.Must(t, m2.Run(f.Context(), "PUT", "/1.0/instances/c1/state", api.InstanceStatePut{Action: "start"}))
				}
				f.requireRoles(c.owner, c.holder)
				f.requireNothingLeft()
			})
		})
	}
}

func TestSourceThatDiesDuringASlowMoveLosesOnlyAnInterval(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := newReplicaCluster(t)
		m2, m3 := c.Servers()[1], c.Servers()[2]
		large := make([]byte, 4<<20)
		rand.Read(large)
		fixture.Must(t, os.WriteFile(filepath.Join(filepath.Dir(c.files("c1")[0]), "large"), large, 0o600))
		c.configure(state.ReplicationInterval, "10s")
		c.Net.Throttle("m2", "m1", 32<<10)
		done := c.beginMove("m1", api.InstancePost{})
		c.requireReplicated(m3, "early")
		c.requireReplicated(m3, "late")
		if len(m3.View().Moves()) != 1 {
			t.Fatalf("the move has ended: %v", <-done)
		}
		c.crash(m2)
		<-done
		fixture.Must(t, c.post(m3, api.ReplicaTakeOver))
		c.requireData("c1", "late")
	})
}

func TestMoveDuringAChangeOfTheHolderLeavesNothingBehind(t *testing.T) {
	for _, target := range []string{"m3", "m1"} {
		t.Run(target, func(t *testing.T) {
			t.Parallel()
			fixture.Virtual(t, func(t *testing.T) {
				c := newReplicaCluster(t)
				received := c.holdAt(replication.PointReceived)
				c.configure(state.ReplicationTarget, "m1")
				<-received.Caught
				recorded := c.holdAt(moves.PointRecorded)
				done := c.beginMove(target, api.InstancePost{})
				c.Eventually("the move has begun", func() error {
					return map[bool]error{true: errors.New("not yet")}[len(c.Leader().View().Moves()) == 0]
				})
				received.Release <- nil
				<-recorded.Caught
				c.Eventually("the holder is replaced", func() error {
					return map[bool]error{true: errors.New("not yet")}[c.replica().Holder != "m1"]
				})
				recorded.Release <- nil
				fixture.Must(t, <-done)
				fixture.Must(t, <-c.beginMove("m2", api.InstancePost{}))
				c.requireData("c1", "first")
				c.requireRoles("m2", "m1")
				c.requireNothingLeft()
			})
		})
	}
}
