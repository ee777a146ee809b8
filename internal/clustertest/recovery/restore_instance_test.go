package recovery_test

import (
	"errors"
	"strings"
	"testing"
	"time"

	"incusd/api"
	"incusd/internal/clustertest/fixture"
)

func TestAutostartWaitsForThePoolOfARestoredMember(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := fixture.NewClusterWithPool(t, 1, fixture.Unprepared)
		m1 := c.Servers()[0]
		fixture.LaunchOn(m1, "c1")
		backup, err := m1.Backup(c.Context())
		if err != nil {
			t.Fatal(err)
		}
		m1.Kill()
		m1.Containers.PowerCut()
		fresh := c.AddServer()
		fresh.Kill()
		fresh.Containers = m1.Containers // the root volumes
		fresh.MustStart()
		fresh.Hardware.FailOn(func(action, _ string) error {
			if action == "create" {
				time.Sleep(20 * time.Second) // longer than all attempts to start
			}
			return nil
		})
		if err := fresh.Restore(c.Context(), backup, "m1", fresh.Address()); err != nil {
			t.Fatal(err)
		}
		c.Eventually("c1 runs", func() error { return fixture.CheckRunning(fresh, "c1") })
	})
}

func TestInstanceOfADroppedMemberNamesTheRejoin(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c, m1, m2, m3 := withInstanceOnM2(t, fixture.Unprepared)
		s := fixture.RestoreWithout(c, m1, m2, m3)
		err := s.Do(c.Context(), "GET", "/1.0/instances/c1/files?path=/marker", nil, nil)
		if e, ok := errors.AsType[*api.Error](err); !ok || !strings.Contains(e.Hint, "incus cluster replace m2") {
			t.Errorf("file pull: %#v", err)
		}
	})
}

func TestRestoringAnEvacuatedMemberDoesNotWaitForALongBootDelay(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := fixture.NewClusterWithPool(t, 2, fixture.Unprepared)
		s := c.Servers()[1]
		for name, config := range map[string]api.ConfigMap{
			"slow": {"boot.autostart.priority": "100", "boot.autostart.delay": "86400"},
			"next": {"boot.autostart.priority": "50"},
		} {
			post := fixture.EmptyInstance(name)
			post.Config = config
			if err := s.Run(c.Context(), "POST", "/1.0/instances?target=m2", post); err != nil {
				t.Fatal(err)
			}
		}
		for _, action := range []string{"evacuate", "restore"} {
			began := time.Now()
			err := s.Run(c.Context(), "POST", "/1.0/cluster/members/m2/state", api.ClusterMemberStatePost{Action: action})
			if err != nil || time.Since(began) > 20*time.Second {
				t.Fatalf("%s after %s: %v", action, time.Since(began), err)
			}
		}
		if err := fixture.CheckRunning(s, "slow"); err != nil {
			t.Error(err)
		}
	})
}
