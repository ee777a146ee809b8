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
func (c replicaCluster) shutDown(s *clustertest.Server) time.Duration {
	c.T.Helper()
	begun := time.Now()
	fixture.Must(c.T, s.Do(c.T.Context(), "PUT", "/internal/shutdown", nil, nil))
	took := time.Since(begun)
	_, err := s.WaitForEnd(c.Context())
	fixture.Must(c.T, err)
	return took
}

// writeAtExit makes c1 write a text when it exits on a member.
func (c replicaCluster) writeAtExit(s *clustertest.Server, text string) {
	files := c.files("c1")
	s.Containers.OnPower = func(_ runtime.Spec, running bool) {
		for _, file := range files {
			if running {
				return
			}
			if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
				c.T.Error(err)
			}
		}
	}
}

func TestPromotionAfterACleanShutdownLosesNothing(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := newReplicaCluster(t)
		m1, m2 := c.Servers()[0], c.Servers()[1]
		c.writeAtExit(m2, "at the exit")
		c.shutDown(m2)
		c.Eventually("the holder takes over", func() error { return c.post(m1, api.ReplicaTakeOver) })
		c.requireData("c1", "at the exit")
	})
}

func TestStopStartsARound(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := newReplicaCluster(t)
		m1, m2 := c.Servers()[0], c.Servers()[1]
		c.writeAtExit(m2, "at the exit")
		before := c.replica().Round
		fixture.Must(t, m1.Run(c.Context(), "PUT", "/1.0/instances/c1/state", api.InstanceStatePut{Action: "stop"}))
		c.Eventually("a round is committed", func() error {
			return map[bool]error{true: errors.New("not yet")}[c.replica().Round == before]
		})
		c.crash(m2)
		fixture.Must(t, c.post(m1, api.ReplicaTakeOver))
		c.requireData("c1", "at the exit")
	})
}

func TestLastRoundDoesNotHoldUpAShutdown(t *testing.T) {
	for name, c := range map[string]struct {
		fault func(f replicaCluster, m1, m3 *clustertest.Server)
		limit time.Duration
	}{
		"holder shut down": {func(f replicaCluster, _, m3 *clustertest.Server) { f.shutDown(m3) }, 5 * time.Second},
		"holder silent":    {func(f replicaCluster, _, _ *clustertest.Server) { f.Net.Isolate("m3", "m1", "m2") }, 35 * time.Second},
		"all others shut down": {func(f replicaCluster, m1, m3 *clustertest.Server) {
			f.shutDown(m1)
			f.shutDown(m3)
		}, 20 * time.Second},
		"quorum lost during the round": {func(f replicaCluster, _, _ *clustertest.Server) {
			held := f.holdAt(replication.PointReceived)
			go func() {
				<-held.Caught
				f.Net.Isolate("m2", "m1", "m3")
				held.Release <- errors.New("the holder is shutting down")
			}()
		}, 20 * time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			fixture.Virtual(t, func(t *testing.T) {
				f := newReplicaCluster(t)
				m1, m2, m3 := f.Servers()[0], f.Servers()[1], f.Servers()[2]
				c.fault(f, m1, m3)
				if took := f.shutDown(m2); took > c.limit {
					t.Errorf("the shutdown has taken %v", took)
				}
				f.Net.Kill("m2") // its connections to isolated members would outlive the test
			})
		})
	}
}
