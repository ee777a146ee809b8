package instances_test

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"incusd/api"
	"incusd/internal/clustertest/fixture"
	"incusd/internal/state"
)

func TestDeletionNeedsThePoolUnlessTheRecordIsDropped(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := fixture.NewClusterWithPool(t, 1, fixture.Unprepared)
		s, missing := c.Servers()[0], errors.New("the disk is not mounted")
		d := fixture.NewActionLog(s)
		d.Create(c, "kept", false, nil)
		d.Create(c, "pending", false, nil)
		s.Containers.SetPoolError(missing)
		if err := s.Run(c.Context(), "DELETE", "/1.0/instances/kept", nil); err == nil || fixture.InstanceRow(s, "kept") == nil {
			t.Fatalf("delete without the pool: %v", err)
		}

		s.Containers.SetPoolError(nil)
		s.Containers.FailOn(func(string, string) error { s.Containers.SetPoolError(missing); return nil }) // after the check
		if err := s.Run(c.Context(), "DELETE", "/1.0/instances/pending", nil); err == nil {
			t.Fatal("the deletion has succeeded")
		}
		c.Eventually("a warning shows the pending deletion", func() error {
			if len(s.View().OpenWarnings(state.WarnInstanceDeletion)) != 1 {
				return errors.New("no warning")
			}
			return nil
		})
		for _, name := range []string{"kept", "pending"} {
			if err := s.Run(c.Context(), "DELETE", "/1.0/instances/"+name+"/record", nil); err != nil {
				t.Error(err)
			}
		}
		s.Containers.FailOn(nil)
		s.Containers.SetPoolError(nil)
		c.Consistently(time.Minute, "the volumes outlive their rows", func() error {
			if rows := s.View().InstancesOn(s.View().Members()[0].ID); len(rows) != 0 || len(s.Containers.Roots()) != 2 {
				return fmt.Errorf("rows %v, volumes %v", rows, s.Containers.Roots())
			}
			return nil
		})
	})
}

func TestDeleteProtectionCoversRebuildAndRefresh(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := fixture.NewClusterWithPool(t, 1, fixture.Unprepared)
		s := c.Servers()[0]
		d := fixture.NewActionLog(s)
		d.Create(c, "c1", false, nil)
		d.Create(c, "c2", false, api.ConfigMap{"security.protection.delete": "true"})
		before, refresh := s.Containers.Roots(), copyOf("c2")
		refresh.Source.Refresh = true
		for name, err := range map[string]error{
			"rebuild": s.Run(c.Context(), "POST", "/1.0/instances/c2/rebuild", api.InstanceRebuildPost{
				Source: api.InstanceSource{Type: "none"},
			}),
			"refresh": s.Run(c.Context(), "POST", "/1.0/instances", refresh),
			"forget":  s.Run(c.Context(), "DELETE", "/1.0/instances/c2/record", nil),
			"command": s.Propose(c.Context(), state.KindInstanceRebuild, state.InstanceRebuild{
				ID: fixture.InstanceRow(s, "c2").ID, Spare: "new",
			}),
		} {
			if err == nil || !strings.Contains(err.Error(), "delete protection") {
				t.Errorf("%s: %v", name, err)
			}
		}
		if !slices.Equal(s.Containers.Roots(), before) {
			t.Error("the root volume was replaced")
		}
	})
}

func TestOwnerlessInstanceIsNotStoppedOrDeletedElsewhere(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c, _, create := fixture.NewClusterWithActionLog(t)
		create("c1", nil)
		backup, err := fixture.ServerNamed(c, "m1").Backup(c.Context())
		if err != nil {
			t.Fatal(err)
		}
		for _, s := range c.Servers() {
			s.Kill()
		}
		s := c.AddServer()
		if err := s.Restore(c.Context(), backup, "m1", s.Address()); err != nil {
			t.Fatal(err)
		}
		stop := s.Run(c.Context(), "PUT", "/1.0/instances/c1/state", api.InstanceStatePut{Action: "stop", Force: true})
		remove := s.Run(c.Context(), "DELETE", "/1.0/instances/c1", nil)
		if !errors.Is(stop, api.NotOwner) || !errors.Is(remove, api.NotOwner) || !fixture.InstanceRow(s, "c1").Running {
			t.Errorf("stop: %v; delete: %v", stop, remove)
		}
		if err := s.Run(c.Context(), "DELETE", "/1.0/instances/c1/record", nil); err != nil || fixture.InstanceRow(s, "c1") != nil {
			t.Errorf("forget: %v", err)
		}
	})
}
