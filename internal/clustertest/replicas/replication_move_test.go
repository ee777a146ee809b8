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
func (b replicaCluster) holdAt(point string) *fixture.HeldPoint {
	held := &fixture.HeldPoint{Point: point, Caught: make(chan struct{}), Release: make(chan error, 1)}
	b.Hold.Store(held)
	return held
}

// beginMove runs a move of c1 in the background. Unlike the context of a test, it has no timeout.
func (b replicaCluster) beginMove(target string, post api.InstancePost) <-chan error {
	done := make(chan error, 1)
	post.Migration, post.Refresh = true, true
	go func() { done <- b.Servers()[0].Run(b.T.Context(), "POST", "/1.0/instances/c1?target="+target, post) }()
	return done
}

// requireReplicated writes a text, and requires that the holder has committed it within two intervals of 10 seconds.
func (b replicaCluster) requireReplicated(holder *clustertest.Server, text string) {
	b.T.Helper()
	b.write(text)
	time.Sleep(20 * time.Second) // virtual
	r, _ := holder.View().Replication(fixture.InstanceRow(holder, "c1").ID)
	b.Eventually("the holder has the round that its row names", func() error {
		r, _ = holder.View().Replication(r.Instance)
		chain := state.ReplicaChain(r.Instance, r.Instance)
		files, _ := filepath.Glob(filepath.Join(holder.Dir(), fmt.Sprintf("storage-pools/local/snapshots/round-%s-%d-*/rootfs/marker", chain, r.Last.Number)))
		if len(files) != 1 {
			return fmt.Errorf("it has %q", files)
		}
		if got, _ := os.ReadFile(files[0]); string(got) != text || time.Since(r.Last.CapturedAt) > 20*time.Second {
			b.T.Fatalf("the replica of %v has %q, want %q", r.Last.CapturedAt, got, text)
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
				b := newReplicaCluster(t)
				m2, m3 := b.Servers()[1], b.Servers()[2]
				b.configure(state.ReplicationInterval, "10s")
				if c.stopped {
					fixture.Must(t, m2.Run(b.Context(), "PUT", "/1.0/instances/c1/state", api.InstanceStatePut{Action: "stop"}))
				}
				held := b.holdAt(c.point)
				done := b.beginMove(c.target, api.InstancePost{Pool: c.pool})
				<-held.Caught
				b.requireReplicated(m3, "during the move")
				if err := b.post(m2, api.ReplicaVerify); !state.IsInstanceBusy(err) {
					t.Errorf("a verification during the move: %v", err)
				}
				b.write("last")
				held.Release <- nil
				fixture.Must(t, <-done)
				b.requireData("c1", "last")
				if c.stopped {
					fixture.Must(t, m2.Run(b.Context(), "PUT", "/1.0/instances/c1/state", api.InstanceStatePut{Action: "start"}))
				}
				b.requireRoles(c.owner, c.holder)
				b.requireNothingLeft()
			})
		})
	}
}

func TestSourceThatDiesDuringASlowMoveLosesOnlyAnInterval(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		b := newReplicaCluster(t)
		m2, m3 := b.Servers()[1], b.Servers()[2]
		large := make([]byte, 4<<20)
		rand.Read(large)
		fixture.Must(t, os.WriteFile(filepath.Join(filepath.Dir(b.files("c1")[0]), "large"), large, 0o600))
		b.configure(state.ReplicationInterval, "10s")
		b.Net.Throttle("m2", "m1", 32<<10)
		done := b.beginMove("m1", api.InstancePost{})
		b.requireReplicated(m3, "early")
		b.requireReplicated(m3, "late")
		if len(m3.View().Moves()) != 1 {
			t.Fatalf("the move has ended: %v", <-done)
		}
		b.crash(m2)
		<-done
		fixture.Must(t, b.post(m3, api.ReplicaTakeOver))
		b.requireData("c1", "late")
	})
}

func TestMoveDuringAChangeOfTheHolderLeavesNothingBehind(t *testing.T) {
	for _, target := range []string{"m3", "m1"} {
		t.Run(target, func(t *testing.T) {
			t.Parallel()
			fixture.Virtual(t, func(t *testing.T) {
				b := newReplicaCluster(t)
				received := b.holdAt(replication.PointReceived)
				b.configure(state.ReplicationTarget, "m1")
				<-received.Caught
				recorded := b.holdAt(moves.PointRecorded)
				done := b.beginMove(target, api.InstancePost{})
				b.Eventually("the move has begun", func() error {
					return map[bool]error{true: errors.New("not yet")}[len(b.Leader().View().Moves()) == 0]
				})
				received.Release <- nil
				<-recorded.Caught
				b.Eventually("the holder is replaced", func() error {
					return map[bool]error{true: errors.New("not yet")}[b.replica().Holder != "m1"]
				})
				recorded.Release <- nil
				fixture.Must(t, <-done)
				fixture.Must(t, <-b.beginMove("m2", api.InstancePost{}))
				b.requireData("c1", "first")
				b.requireRoles("m2", "m1")
				b.requireNothingLeft()
			})
		})
	}
}
