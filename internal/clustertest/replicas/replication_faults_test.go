//go:build !race

// This matrix takes minutes under the race detector; the tests in replication_test.go run with it.

package replicas_test

import (
	"errors"
	"testing"
	"time"

	"incusd/api"
	"incusd/internal/clustertest/fixture"
	"incusd/internal/workload/replication"
)

// TestReplicaSurvivesACrashAtEachStep takes over after each crash, so the roles alternate.
func TestReplicaSurvivesACrashAtEachStep(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		b := newReplicaCluster(t)
		m1 := b.Servers()[0]
		takeOver := func() { _ = b.post(m1, api.ReplicaTakeOver) }
		discard := func() { _ = m1.Run(b.Context(), "DELETE", "/1.0/diverged-copies/"+b.diverged()[0].ID, nil) }
		for _, step := range [][3]string{
			{replication.PointReceived, replication.PointRenamed, replication.PointSetAside},
			{replication.PointCommitted, replication.PointActivated, replication.PointSetAside},
			{replication.PointSent, replication.PointRenamed, replication.PointSetAside},
		} {
			owner, holder := b.Owner(), b.replica().Holder
			b.write("committed")
			b.mustSync()
			time.Sleep(time.Second) // in virtual time: that round passes its last failpoints after it is reported
			b.write(step[0])
			victim := b.crashAt(step[0], func() { _ = b.post(owner, api.ReplicaSync) })
			if victim != owner {
				b.Net.Isolate(owner.Host, b.Others(owner)...) // no further round
				victim.MustStart()
				owner.Kill()
				b.Net.Heal()
			}
			owner.Containers.PowerCut()
			b.Eventually("only the owner is offline", func() error {
				return map[bool]error{false: errors.New("not yet")}[b.Leader().Offline(owner.Host) && !b.Leader().Offline(holder)]
			})
			promoted := b.crashAt(step[1], takeOver)
			promoted.MustStart()
			b.Eventually("the takeover cannot be undone any more", func() error {
				return map[bool]error{true: errors.New("not yet")}[len(promoted.Containers.Running()) == 0]
			})
			b.crashAt(step[2], owner.MustStart).MustStart()
			b.requireRoles(holder, owner.Host)
			b.requireData("c1", map[bool]string{true: "committed", false: step[0]}[step[0] == replication.PointReceived])
			b.crashAt(replication.PointCleaned, discard).MustStart()
			b.requireRoles(holder, owner.Host)
		}
		b.requireNothingLeft()
	})
}
