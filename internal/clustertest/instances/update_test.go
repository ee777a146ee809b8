package instances_test

import (
	"fmt"
	"strings"
	"testing"

	"incusd/api"
	"incusd/internal/clustertest"
	"incusd/internal/clustertest/fixture"
	"incusd/internal/workload/instances"
)

// mountsOf returns the mounts of a server's only container.
func mountsOf(s *clustertest.Server) string {
	var all []string
	for _, name := range s.Containers.Running() {
		for _, m := range s.Containers.Spec(name).Mounts {
			all = append(all, m.Device+"="+m.Source)
		}
	}
	return strings.Join(all, " ")
}

func wantMounts(s *clustertest.Server, want string) func() error {
	return func() error {
		if got := mountsOf(s); got != want {
			return fmt.Errorf("the container on %s has %q, expected %q", s.Host, got, want)
		}
		return nil
	}
}

func profileWith(disks map[string]string) api.ProfilePut {
	put := api.ProfilePut{Devices: map[string]api.ConfigMap{}}
	for name, source := range disks {
		put.Devices[name] = api.ConfigMap{"type": "disk", "source": source, "path": "/" + name}
	}
	return put
}

func TestProfileChangesReachRunningContainersOfAllMembers(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := fixture.NewClusterWithPool(t, 3, fixture.Unprepared)
		all := c.Servers()
		for n, s := range all {
			fixture.Must(t, all[0].Run(c.Context(), "POST", "/1.0/instances?target="+s.Host,
				fixture.EmptyInstance(fmt.Sprintf("c%d", n+1))))
		}
		here, other := t.TempDir(), t.TempDir()
		if err := all[0].Do(c.Context(), "PUT", "/1.0/profiles/default", profileWith(map[string]string{"a": here}), nil); err != nil {
			t.Fatal(err)
		}
		for _, s := range all { // when the command is done, all have it
			if err := wantMounts(s, "a="+here)(); err != nil {
				t.Error(err)
			}
		}

		// An offline member reconciles when it returns, and so does a restarted daemon.
		away := all[2]
		away.Kill()
		c.Eventually("it is known to be away", func() error {
			if !all[0].Offline(away.Host) {
				return fmt.Errorf("%s is online", away.Host)
			}
			return nil
		})
		err := all[0].Do(c.Context(), "PUT", "/1.0/profiles/default",
			profileWith(map[string]string{"b": other, "c": "/nosuch/folder"}), nil)
		if err == nil || !strings.Contains(err.Error(), "(profile change still saved)") ||
			!strings.Contains(err.Error(), "Instance: c2: ") || strings.Contains(err.Error(), "c3") {
			t.Errorf("a disk that is not there: %v", err)
		}
		if err := wantMounts(all[1], "b="+other)(); err != nil {
			t.Error(err)
		}
		away.MustStart()
		c.Eventually("the one that was away has the same", wantMounts(away, "b="+other))

		// A profile's missing device does not block other changes.
		patch := api.InstancePut{Config: api.ConfigMap{"limits.memory": "1GiB"}}
		if err := all[0].Do(c.Context(), "PATCH", "/1.0/instances/c1", patch, nil); err != nil {
			t.Error(err)
		}
		if got := all[0].Containers.Spec(all[0].Containers.Running()[0]).Limits.Memory; got != 1<<30 {
			t.Errorf("c1 may use %d bytes", got)
		}
		if err := all[0].Do(c.Context(), "PUT", "/1.0/profiles/default", profileWith(nil), nil); err != nil {
			t.Error(err)
		}
		c.Eventually("nothing is left", wantMounts(away, ""))
	})
}

func TestInterruptedLiveUpdateIsRolledBack(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		trap := fixture.NewTrap(instances.PointConfigured)
		c := fixture.NewClusterWithPool(t, 1, fixture.TrapOn("m1", trap))
		s, given := c.Servers()[0], t.TempDir()
		if err := s.Run(c.Context(), "POST", "/1.0/instances", fixture.EmptyInstance("c1")); err != nil {
			t.Fatal(err)
		}
		go func() {
			patch := api.InstancePut{Devices: profileWith(map[string]string{"a": given}).Devices}
			_ = s.Do(c.Context(), "PATCH", "/1.0/instances/c1", patch, nil)
		}()
		<-trap.Caught
		if err := wantMounts(s, "a="+given)(); err != nil {
			t.Error(err)
		}
		fixture.KillHeld(c, s, trap.Release)
		s.MustStart()
		c.Eventually("it has what its row says", wantMounts(s, ""))
	})
}
