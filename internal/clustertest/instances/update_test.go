package instances_test

import (
	"fmt"
	"os"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"incusd/api"
	"incusd/client"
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
		if err == nil || !strings.Contains(err.Error(), "(profile change not saved)") ||
			!strings.Contains(err.Error(), "Instance: c2: ") || strings.Contains(err.Error(), "c3") {
			t.Errorf("a disk that is not there: %v", err)
		}
		fixture.Must(t, wantMounts(all[1], "a="+here)())
		lost := t.TempDir()
		fixture.Must(t, all[0].Do(c.Context(), "PUT", "/1.0/profiles/default", profileWith(map[string]string{"b": other, "c": lost}), nil))
		fixture.Must(t, os.Remove(lost))
		away.MustStart()
		c.Eventually("the one that was away has what it can get", wantMounts(away, "b="+other))

		// A profile's missing device does not block other changes.
		patch := map[string]any{"config": api.ConfigMap{"limits.memory": "1GiB"}}
		fixture.Must(t, all[0].Do(c.Context(), "PATCH", "/1.0/instances/c3", patch, nil))
		fixture.Must(t, wantMemory(away, 1<<30)())
		fixture.Must(t, all[0].Do(c.Context(), "PATCH", "/1.0/profiles/default", map[string]any{"config": api.ConfigMap{"limits.cpu": "1"}}, nil))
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
		fixture.KillBlocked(c, s, trap.Release)
		s.MustStart()
		c.Eventually("it has what its row says", wantMounts(s, ""))
	})
}

func TestSlowReconciliationDoesNotFailAProfileChange(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		var calls, delay atomic.Int64
		slowStorage := func(s *clustertest.Server) {
			s.Containers.OnResize = func() {
				calls.Add(1)
				time.Sleep(time.Duration(delay.Load()))
			}
		}
		c := fixture.NewClusterWithPool(t, 1, func(string) []func(*clustertest.Server) { return []func(*clustertest.Server){slowStorage} })
		s := c.Servers()[0]
		fixture.LaunchOn(s, "c1")
		c.Advance(time.Second) // the reconciliation after the launch ends
		var warning string
		user := s.ClientWith(client.Options{OnWarning: func(text string) { warning = text }})
		set := func(path, key, value string) {
			t.Helper()
			_, err := user.Query(t.Context(), "PATCH", path, map[string]any{"config": api.ConfigMap{key: value}}, "")
			fixture.Must(t, err)
			c.Advance(time.Second) // a reconciliation would follow
		}
		calls.Store(0)
		set("/1.0/profiles/default", "backups.exclude", "true")
		set("/1.0/instances/c1", "user.note", "text")
		if n := calls.Swap(0); n != 0 {
			t.Errorf("keys that concern no device have caused %d storage calls", n)
		}
		set("/1.0/profiles/default", "limits.processes", "100")
		if n := calls.Swap(0); n != 1 {
			t.Errorf("a limit was applied %d times", n)
		}

		delay.Store(int64(45 * time.Second))
		set("/1.0/instances/c1", "limits.processes", "200") // the reconciliation after it holds the lock
		delay.Store(0)
		source := t.TempDir()
		_, err := user.Query(t.Context(), "PUT", "/1.0/profiles/default", profileWith(map[string]string{"a": source}), "")
		if err != nil || !strings.Contains(warning, "still being applied to 1") {
			t.Errorf("got the error %v and the warning %q", err, warning)
		}
		c.Eventually("the container has the disk", wantMounts(s, "a="+source))
	})
}
