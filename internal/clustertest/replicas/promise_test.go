package replicas_test

import (
	"errors"
	"sync"
	"testing"
	"time"

	"incusd/api"
	"incusd/internal/clustertest"
	"incusd/internal/clustertest/fixture"
)

// requireShown requires a state of db0's failover at once, as the owner shows it to clients.
func (c *failoverCluster) requireShown(want, reason string) {
	c.t.Helper()
	var r api.Replica
	fixture.Must(c.t, c.owner.Do(c.Context(), "GET", "/1.0/instances/db0/replica", nil, &r))
	if r.Failover != want {
		c.t.Fatalf("it is %s (%s), want %s", r.Failover, r.FailoverReason, want)
	}
	fixture.RequireMentions(c.t, errors.New(r.FailoverReason), reason)
}

func TestContainerIsNotProtectedUntilItHasStartedWithItsLowLevelKeys(t *testing.T) {
	const key, remedy = "security.syscalls.deny", "incus restart db0"
	set := func(c *failoverCluster, key, value string) {
		fixture.Must(c.t, c.patch(api.InstancePut{Config: api.ConfigMap{key: value}}))
	}
	failoverTest(t, 1, map[string]func(*failoverCluster){
		"a restart tests them": func(c *failoverCluster) {
			set(c, key, "mkdir errno 1")
			c.requireShown(api.FailoverUnprotected, remedy)
			fixture.Must(c.t, c.power("restart", true))
			c.awaitState(c.owner, api.FailoverProtected, "")
			set(c, "user.note", "other keys do not count")
			c.requireShown(api.FailoverProtected, "")
			set(c, key, "mkdri errno 1")
			c.requireShown(api.FailoverUnprotected, remedy)
			set(c, key, "mkdir errno 1")
			c.requireShown(api.FailoverProtected, "")
			set(c, key, "")
			c.requireShown(api.FailoverProtected, "")
		},
		"a failed restart and a new daemon do not": func(c *failoverCluster) {
			set(c, key, "mkdri errno 1")
			c.owner.Kill()
			c.owner.MustStart()
			c.Advance(10 * time.Second)
			c.requireShown(api.FailoverUnprotected, remedy)
			failOn(c.owner, "start", errors.New("unknown system call"))
			if c.power("restart", true) == nil {
				c.t.Fatal("the restart has succeeded")
			}
			c.requireShown(api.FailoverUnprotected, remedy)
		},
		"a profile has them": func(c *failoverCluster) {
			put := api.ProfilePut{Config: api.ConfigMap{"linux.sysctl.net.nonsense": "1"}}
			fixture.Must(c.t, c.owner.Run(c.Context(), "PATCH", "/1.0/profiles/default", map[string]any{"config": put.Config}))
			c.requireShown(api.FailoverUnprotected, remedy)
		},
		"the holder takes over all the same": func(c *failoverCluster) {
			set(c, key, "mkdir errno 1")
			c.Advance(10 * time.Second)
			c.owner.PowerCut()
			c.awaitTakeover(30 * time.Second)
			c.owner.MustStart()
			c.awaitState(c.holder, api.FailoverProtected, "")
		},
	})
}

func TestMemberThatStopsProtectsNothing(t *testing.T) {
	shutsDown := func(c *failoverCluster, s *clustertest.Server, reason string) {
		c.shutDown(s)
		c.Advance(3 * time.Second) // an election may follow
		c.requireShown(api.FailoverUnprotected, reason)
		s.MustStart()
		c.awaitState(c.owner, api.FailoverProtected, "")
	}
	failoverTest(t, 1, map[string]func(*failoverCluster){
		"the holder has shut down": func(c *failoverCluster) { shutsDown(c, c.holder, "is shutting down") },
		"a voter has shut down":    func(c *failoverCluster) { shutsDown(c, c.third, "no quorum without the owner") },
		"the holder waits for its containers": func(c *failoverCluster) {
			post := fixture.EmptyInstance("slow")
			post.Start = true
			fixture.Must(c.t, c.holder.Run(c.Context(), "POST", "/1.0/instances?target=m3", post))
			stopped := make(chan struct{})
			c.holder.Containers.FailOn(func(action, _ string) error {
				if action == "stop" {
					<-stopped
				}
				return nil
			})
			var shutdown sync.WaitGroup
			shutdown.Go(func() { c.shutDown(c.holder) })
			defer shutdown.Wait()
			defer close(stopped)
			c.Advance(5 * time.Second)
			c.requireShown(api.FailoverUnprotected, "is shutting down")
			if m, _ := c.owner.View().MemberByName("m3"); m.Stopping {
				c.t.Error("the holder offers its vote before its last rounds")
			}
		},
	})
}
