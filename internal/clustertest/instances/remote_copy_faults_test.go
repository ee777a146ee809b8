//go:build !race

// This matrix takes minutes under the race detector; the tests in remote_copy_test.go run with it.

package instances_test

import (
	"context"
	"testing"
	"time"

	"incusd/api"
	"incusd/internal/clustertest"
	"incusd/internal/clustertest/fixture"
	"incusd/internal/workload/instances"
)

func TestInterruptedCopyToAnotherClusterLeavesNothing(t *testing.T) {
	faults := map[string]func(b clusterPair, cancel func(), release chan struct{}){
		"the client is interrupted": func(_ clusterPair, cancel func(), _ chan struct{}) { cancel() },
		"the source is cancelled":   func(b clusterPair, _ func(), _ chan struct{}) { cancelRunning(b.Owner) },
		"the target is cancelled":   func(b clusterPair, _ func(), _ chan struct{}) { cancelRunning(b.target) },
		"the source is killed":      func(b clusterPair, _ func(), _ chan struct{}) { b.Owner.Kill(); b.Owner.MustStart() },
		"the target is killed": func(b clusterPair, _ func(), release chan struct{}) {
			fixture.KillHeld(b.Cluster, b.target, release)
			b.target.MustStart()
		},
		"the network is partitioned": func(b clusterPair, _ func(), _ chan struct{}) {
			for _, host := range []string{"m1", "m2"} {
				b.Net.Isolate(host, "m3", "m4", "laptop")
			}
			time.Sleep(time.Minute)
			b.Net.Heal()
		},
	}
	for _, mode := range remoteModes {
		for name, fault := range faults {
			t.Run(mode+"/"+name, func(t *testing.T) {
				fixture.Virtual(t, func(t *testing.T) {
					trap := fixture.NewTrap(instances.PointCreateRecorded)
					b := newClusterPair(t, clustertest.OnFailpoint(func(point string) error {
						_ = trap.Failpoint(point) // it only blocks
						return nil
					}))
					ctx, cancel := context.WithCancel(t.Context())
					defer cancel()
					result := make(chan error, 1)
					go func() { result <- b.remoteCopy(mode).Instance(ctx, "c1", b.request("c2", api.InstanceSource{})) }()
					<-trap.Caught
					fault(b, cancel, trap.Release)
					if name != "the target is killed" {
						time.Sleep(time.Second)
						close(trap.Release)
					}
					err := <-result
					if t.Log(err); err == nil {
						t.Fatal("the copy succeeded")
					}
					b.requireUntouched()
					fixture.Must(t, b.copy(mode, "c1", "c2", api.InstanceSource{}))
					b.want("c2", "now s0=then")
				})
			})
		}
	}
}
