package instances_test

import (
	"testing"
	"time"

	"incusd/api"
	"incusd/internal/clustertest/fixture"
	"incusd/internal/workload/instances"
)

func TestQuorumLossDuringAReplacementRestartsAContainerWithoutAutostart(t *testing.T) {
	for name, replace := range map[string]func(c *updateCluster) error{
		"restore": func(c *updateCluster) error { return c.Run("PUT", "/c1", api.InstancePut{Restore: "old"}) },
		"update":  func(c *updateCluster) error { return c.update("v2") },
	} {
		t.Run(name, func(t *testing.T) {
			fixture.Virtual(t, func(t *testing.T) {
				c := newUpdateCluster(t, 3)
				c.Set(api.ConfigMap{"boot.autostart": "false", "boot.autorestart": "false"})
				c.Snapshot("c1", "old")
				trap, done := fixture.NewTrap(instances.PointStopped), make(chan error, 1)
				c.trap.Store(trap)
				go func() { done <- replace(c) }()
				<-trap.Caught
				others := c.Servers()[:2]
				for _, s := range others {
					s.Kill()
				}
				close(trap.Release)
				<-done
				c.Advance(time.Minute)
				for _, s := range others {
					s.MustStart()
				}
				c.require("v1", true)
			})
		})
	}
}

func TestUpdateWhoseUndoIsInterruptedRestartsAContainerWithoutAutostart(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := newUpdateCluster(t, 1)
		c.Set(api.ConfigMap{"boot.autostart": "false", "boot.autorestart": "false"})
		trap, done := c.updateUntil("v2", instances.PointStopped)
		c.Owner.Containers.FailOn(func(action, _ string) error {
			if action == "start" {
				return api.Errorf(api.NoQuorum, "No quorum")
			}
			return nil
		})
		close(trap.Release)
		<-done
		c.Owner.Containers.FailOn(nil)
		c.require("v1", true)
	})
}
