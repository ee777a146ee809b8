package backups_test

import (
	"errors"
	"os"
	"path/filepath"
	"testing"
	"time"

	"incusd/api"
	"incusd/internal/clustertest/fixture"
	"incusd/internal/state"
)

// requireContinued takes a backup of new content, and requires that it follows first, which can still be restored.
func (c *cluster) requireContinued(first api.OffsiteBackup) {
	c.t.Helper()
	before := c.status(c.api, "web").LastBackupAt
	c.write("web", "data", "two")
	second := c.backUp("web")
	status := c.status(c.api, "web")
	if second.ID == first.ID || second.SubjectID != first.SubjectID || second.Foreign || before.IsZero() || !status.LastBackupAt.After(before) {
		c.t.Fatalf("%+v is followed by %+v, with the status %+v", first, second, status)
	}
	c.must(c.restore(first, api.OffsiteRestorePost{Replace: true}))
	c.requireContent("web", "data", "one one")
	c.must(c.restore(second, api.OffsiteRestorePost{Replace: true}))
	c.requireContent("web", "data", "two two")
}

func TestHistoryContinuesAcrossAFailover(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := newCluster(t, 3)
		c.Timeout = 3 * time.Minute
		fixture.AwaitRoles(c.Cluster, fixture.Voters("m1", "m2", "m3"))
		first := c.backUp("web")
		c.set("/1.0/instances/web", api.ConfigMap{
			state.ReplicationInterval: "1m", state.ReplicationTarget: "m2", state.ReplicationFailover: "auto",
		})
		c.Eventually("web is protected", func() error {
			if r, ok := c.first.View().Replication(first.SubjectID); !ok || !r.Protection.Armed {
				return errors.New("not armed")
			}
			return nil
		})
		c.Advance(time.Second) // the guard's first request may be under way, and an owner that nobody has heard gets a grace period
		c.owner.PowerCut()
		c.Eventually("the holder runs web", func() error { return fixture.CheckRunning(c.Servers()[1], "web") })
		c.requireContinued(first)
	})
}

func TestHistoryContinuesAcrossAMemberReplacement(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := newCluster(t, 3)
		fixture.AwaitRoles(c.Cluster, fixture.Voters("m1", "m2", "m3"))
		first := c.backUp("web")
		c.owner.PowerCut()
		fixture.RequireOffline(t, c.Cluster, c.first, c.owner)
		c.must(os.RemoveAll(filepath.Join(c.owner.Dir(), "database")))
		c.owner.MustStart()
		c.must(c.owner.Join(c.Context(), fixture.ReplacementToken(c.first, "m3")))
		c.Eventually("web runs", func() error { return fixture.CheckRunning(c.owner, "web") })
		c.requireContinued(first)
	})
}

func TestBackupAndRestoreWorkThroughLaggingFollowers(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := newCluster(t, 3)
		c.Timeout = 3 * time.Minute
		fixture.AwaitRoles(c.Cluster, fixture.Voters("m1", "m2", "m3"))
		c.use(c.Servers()[1])
		if c.first.Leads() || c.owner.Leads() {
			t.Fatal("m1 does not lead")
		}
		c.first.Lag(fixture.Lag)
		c.owner.Lag(fixture.Lag)
		b := c.backUp("web")
		c.write("web", "data", "two")
		c.must(c.restore(b, api.OffsiteRestorePost{Replace: true}))
		c.requireContent("web", "data", "one one")
		c.must(c.restore(b, api.OffsiteRestorePost{Name: "web2", Copy: true}))
		c.requireContent("web2", "web2-data", "one one")
		if status := c.status(c.api, "web"); status.LastBackupAt.IsZero() {
			t.Errorf("the status is %+v", status)
		}
	})
}
