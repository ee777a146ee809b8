package replicas_test

import (
	"errors"
	"os"
	"testing"
	"time"

	"incusd/api"
	"incusd/internal/clustertest"
	"incusd/internal/clustertest/fixture"
	"incusd/internal/host/runtime"
	"incusd/internal/workload/replication"
)

// shutDown shuts a member's host down, and returns how long its containers and their last rounds have taken.
func (b replicaCluster) shutDown(s *clustertest.Server) time.Duration {
	b.T.Helper()
	begun := time.Now()
	fixture.Must(b.T, s.Do(b.T.Context(), "PUT", "/internal/shutdown", nil, nil))
	took := time.Since(begun)
	_, err := s.WaitForEnd(b.Context())
	fixture.Must(b.T, err)
	return took
}

// writeAtExit makes c1 write a text when it exits on a member.
func (b replicaCluster) writeAtExit(s *clustertest.Server, text string) {
	files := b.files("c1")
	s.Containers.OnPower = func(_ runtime.Spec, running bool) {
		for _, file := range files {
			if running {
				return
			}
			if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
				b.T.Error(err)
			}
		}
	}
}

func TestPromotionAfterACleanShutdownLosesNothing(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		b := newReplicaCluster(t)
		m1, m2 := b.Servers()[0], b.Servers()[1]
		b.writeAtExit(m2, "at the exit")
		b.shutDown(m2)
		b.Eventually("the holder takes over", func() error { return b.post(m1, api.ReplicaTakeOver) })
		b.requireData("c1", "at the exit")
	})
}

func TestStopStartsARound(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		b := newReplicaCluster(t)
		m1, m2 := b.Servers()[0], b.Servers()[1]
		b.writeAtExit(m2, "at the exit")
		before := b.replica().Round
		fixture.Must(t, m1.Run(b.Context(), "PUT", "/1.0/instances/c1/state", api.InstanceStatePut{Action: "stop"}))
		b.Eventually("a round is committed", func() error { return map[bool]error{true: errors.New("not yet")}[b.replica().Round == before] })
		b.crash(m2)
		fixture.Must(t, b.post(m1, api.ReplicaTakeOver))
		b.requireData("c1", "at the exit")
	})
}

func TestLastRoundDoesNotHoldUpAShutdown(t *testing.T) {
	for name, c := range map[string]struct {
		fault func(b replicaCluster, m1, m3 *clustertest.Server)
		limit time.Duration
	}{
		"holder shut down": {func(b replicaCluster, _, m3 *clustertest.Server) { b.shutDown(m3) }, 5 * time.Second},
		"holder silent":    {func(b replicaCluster, _, _ *clustertest.Server) { b.Net.Isolate("m3", "m1", "m2") }, 35 * time.Second},
		"all others shut down": {func(b replicaCluster, m1, m3 *clustertest.Server) {
			b.shutDown(m1)
			b.shutDown(m3)
		}, 20 * time.Second},
		"quorum lost during the round": {func(b replicaCluster, _, _ *clustertest.Server) {
			held := b.holdAt(replication.PointReceived)
			go func() {
				<-held.Caught
				b.Net.Isolate("m2", "m1", "m3")
				held.Release <- errors.New("the holder is shutting down")
			}()
		}, 20 * time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			fixture.Virtual(t, func(t *testing.T) {
				b := newReplicaCluster(t)
				m1, m2, m3 := b.Servers()[0], b.Servers()[1], b.Servers()[2]
				c.fault(b, m1, m3)
				if took := b.shutDown(m2); took > c.limit {
					t.Errorf("the shutdown has taken %v", took)
				}
				b.Net.Kill("m2") // its connections to isolated members would outlive the test
			})
		})
	}
}
