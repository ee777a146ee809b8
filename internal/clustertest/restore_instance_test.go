package clustertest_test

import (
	"errors"
	"strings"
	"testing"
	"time"

	"incusd/api"
)

func TestAutostartWaitsForThePoolOfARestoredMember(t *testing.T) {
	virtual(t, func(t *testing.T) {
		c := withContainers(t, 1, unprepared)
		m1 := c.Servers()[0]
		launchOn(m1, "c1")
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
		c.Eventually("c1 runs", func() error { return runs(fresh, "c1") })
	})
}

func TestInstanceOfADroppedMemberNamesTheRejoin(t *testing.T) {
	virtual(t, func(t *testing.T) {
		c, m1, m2, m3 := withInstanceOnM2(t, unprepared)
		s := restoreWithout(c, m1, m2, m3)
		err := s.Do(c.Context(), "GET", "/1.0/instances/c1/files?path=/marker", nil, nil)
		if e, ok := errors.AsType[*api.Error](err); !ok || !strings.Contains(e.Hint, "incus cluster replace m2") {
			t.Errorf("file pull: %#v", err)
		}
	})
}
