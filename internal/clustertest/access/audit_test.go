package access_test

import (
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"testing"

	"incusd/api"
	"incusd/internal/clustertest"
	"incusd/internal/clustertest/fixture"
	"incusd/internal/raftstore"
)

// requireAudit waits until the audit log of each running member has exactly one entry about a key, with that result.
func requireAudit(c *clustertest.Cluster, key, result string) {
	c.T.Helper()
	c.Eventually("the audit log has "+key, func() error {
		for _, s := range c.Running() {
			var results []string
			for _, e := range s.View().AuditAfter(0) {
				if slices.Contains(e.Keys, key) {
					results = append(results, e.Result)
				}
			}
			if !slices.Equal(results, []string{result}) {
				return fmt.Errorf("%s has %q", s.Host, results)
			}
		}
		return nil
	})
}

func TestChangeIsInTheAuditLogAlthoughItsMemberNeverLearnsOfIt(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := clustertest.New(t, 2)
		var armed atomic.Bool
		asked := c.AddServer(clustertest.OnFailpoint(func(point string) error {
			if point != raftstore.PointForwarded || !armed.Load() {
				return nil
			}
			c.Net.Isolate("m3", "m1", "m2")
			return errors.New("the answer is lost")
		}))
		asked.MustJoin(c.Leader())
		c.RequireConverged()
		armed.Store(true)
		if err := fixture.SetConfig(asked, "user.x", "1"); !errors.Is(err, api.OutcomeUnknown) {
			t.Fatalf("the change: %v", err)
		}
		asked.Kill()
		requireAudit(c, "user.x", api.AuditSuccess)
	})
}

//test:quick
func TestAuditLogCostsAPlainChangeNoSecondCommit(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := clustertest.New(t, 3)
		c.RequireConverged()
		before := c.Leader().View().Index()
		for _, s := range c.Servers() {
			if err := fixture.SetConfig(s, "user."+s.Host, "1"); err != nil {
				t.Fatal(err)
			}
			requireAudit(c, "user."+s.Host, api.AuditSuccess)
		}
		if entries := c.Leader().View().Index() - before; entries != 3 {
			t.Errorf("three changes took %d entries", entries)
		}
	})
}

func TestWhatIsAskedWithoutAQuorumIsInTheAuditLogLater(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := clustertest.New(t, 3)
		c.Net.Isolate("m3", "m1", "m2")
		if err := fixture.SetConfig(c.Servers()[2], "user.x", "1"); !errors.Is(err, api.NoQuorum) {
			t.Fatalf("the change: %v", err)
		}
		c.Net.Heal()
		requireAudit(c, "user.x", api.AuditFailure)
		c.RequireConverged()
	})
}
