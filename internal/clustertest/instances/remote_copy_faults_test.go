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

//test:long
func TestInterruptedCopyToAnotherClusterLeavesNothing(t *testing.T) {
	faults := map[string]func(c clusterPair, cancel func(), release chan struct{}){
		"the client is interrupted": func(_ clusterPair, cancel func(), _ chan struct{}) { cancel() },
		"the source is cancelled":   func(c clusterPair, _ func(), _ chan struct{}) { cancelRunning(c.Owner) },
		"the target is cancelled":   func(c clusterPair, _ func(), _ chan struct{}) { cancelRunning(c.target) },
		"the source is killed":      func(c clusterPair, _ func(), _ chan struct{}) { c.Owner.Kill(); c.Owner.MustStart() },
		"the target is killed": func(c clusterPair, _ func(), release chan struct{}) {
			fixture.KillBlocked(c.Cluster, c.target, release)
			c.target.MustStart()
		},
		"the network is partitioned": func(c clusterPair, _ func(), _ chan struct{}) {
			for _, host := range []string{"m1", "m2"} {
				c.Net.Isolate(host, "m3", "m4", "laptop")
			}
			c.Advance(time.Minute) // the partition outlasts the timeouts of the copy
			c.Net.Heal()
		},
	}
	for _, mode := range remoteModes {
		for name, fault := range faults {
			t.Run(mode+"/"+name, func(t *testing.T) {
				fixture.Virtual(t, func(t *testing.T) {
					trap := fixture.NewTrap(instances.PointCreateRecorded)
					c := newClusterPair(t, clustertest.OnFailpoint(func(point string) error {
						_ = trap.Failpoint(point) // it only blocks
						return nil
					}))
					ctx, cancel := context.WithCancel(t.Context())
					defer cancel()
					result := make(chan error, 1)
					go func() { result <- c.remoteCopy(mode).Instance(ctx, "c1", c.request("c2", api.InstanceSource{})) }()
					<-trap.Caught
					fault(c, cancel, trap.Release)
					if name != "the target is killed" {
						c.Advance(time.Second) // the fault reaches the other side
						close(trap.Release)
					}
					err := <-result
					t.Log(err)
					if err == nil {
						t.Fatal("the copy succeeded")
					}
					c.requireUntouched()
					fixture.Must(t, c.copy(mode, "c1", "c2", api.InstanceSource{}))
					c.want("c2", "now s0=then")
				})
			})
		}
	}
}
