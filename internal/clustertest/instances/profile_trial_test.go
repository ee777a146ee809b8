package instances_test

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"incusd/api"
	"incusd/client"
	"incusd/internal/clustertest"
	"incusd/internal/clustertest/fixture"
)

// wantMemory checks the memory limit of a server's only container.
func wantMemory(s *clustertest.Server, want int64) func() error {
	return func() error {
		return fixture.CheckEqual(s.Containers.Spec(s.Containers.Running()[0]).Limits.Memory, want)
	}
}

func setProfileKey(ctx context.Context, s *clustertest.Server, key, value string) error {
	return s.Do(ctx, "PATCH", "/1.0/profiles/default", map[string]any{"config": api.ConfigMap{key: value}}, nil)
}

func profileKey(s *clustertest.Server, key string) string {
	p, _ := s.View().Profile(api.DefaultProject, api.DefaultProfile)
	return p.Config[key]
}

// newProfileCluster returns a cluster of three with a container on each of the last two members, and 4 GiB in the default profile.
// The container of the last member uses 2 GiB.
func newProfileCluster(t *testing.T) (*clustertest.Cluster, []*clustertest.Server) {
	c := fixture.NewClusterWithPool(t, 3, fixture.Unprepared)
	all := c.Servers()
	fixture.Must(t, setProfileKey(c.Context(), all[0], "limits.memory", "4GiB"))
	fixture.LaunchOn(all[1], "small")
	fixture.LaunchOn(all[2], "large")
	all[2].Containers.SetMemoryUsage(2 << 30)
	return c, all
}

func TestRefusedProfileChangeIsNeitherSavedNorInForce(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c, all := newProfileCluster(t)
		put := profileWith(map[string]string{"a": t.TempDir()})
		put.Config = api.ConfigMap{"limits.memory": "1GiB"}
		for _, entry := range all {
			fixture.RequireMentions(t, entry.Do(c.Context(), "PUT", "/1.0/profiles/default", put, nil), "not saved", "Instance: large", "more memory")
			fixture.Must(t, fixture.CheckEqual(profileKey(entry, "limits.memory"), "4GiB"))
			for _, s := range all[1:] {
				fixture.Must(t, wantMemory(s, 4<<30)())
				fixture.Must(t, wantMounts(s, "")())
			}
		}
		fixture.Must(t, setProfileKey(c.Context(), all[0], "limits.memory", "3GiB"))
		c.Advance(2 * time.Minute) // beyond the end of the trial
		for _, s := range all[1:] {
			fixture.Must(t, wantMemory(s, 3<<30)())
		}
	})
}

func TestRefusedRemovalOfAProfilesNICKeepsItsAddress(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c, all := newProfileCluster(t)
		put := api.ProfilePut{Devices: map[string]api.ConfigMap{"eth1": {"type": "nic", "nictype": "p2p"}}}
		fixture.Must(t, all[0].Do(c.Context(), "PUT", "/1.0/profiles/default", put, nil))
		mac := fixture.InstanceRow(all[1], "small").Config["volatile.eth1.hwaddr"]
		put = api.ProfilePut{Config: api.ConfigMap{"limits.memory": "1GiB"}}
		fixture.RequireMentions(t, all[0].Do(c.Context(), "PUT", "/1.0/profiles/default", put, nil), "not saved")
		if now := fixture.InstanceRow(all[1], "small").Config["volatile.eth1.hwaddr"]; mac == "" || now != mac {
			t.Errorf("the MAC address was %q, and is %q", mac, now)
		}
	})
}

func TestTrialOfAProfileReplacesNoDevice(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c, all := newProfileCluster(t)
		source := t.TempDir()
		fixture.Must(t, all[0].Do(c.Context(), "PUT", "/1.0/profiles/default", profileWith(map[string]string{"a": source}), nil))
		c.Advance(time.Second) // the reconciliations end
		slow, done := make(chan struct{}), make(chan error, 1)
		all[2].Containers.OnResize = func() { <-slow }
		put := profileWith(map[string]string{"b": source})
		put.Config = api.ConfigMap{"limits.memory": "1GiB"}
		go func() { done <- all[0].Do(t.Context(), "PUT", "/1.0/profiles/default", put, nil) }()
		c.Eventually("the trial has begun", wantMemory(all[1], 1<<30))
		during := wantMounts(all[1], "a="+source)()
		close(slow)
		fixture.RequireMentions(t, <-done, "not saved")
		fixture.Must(t, during)
	})
}

func TestTrialOfAProfileEndsAfterACrash(t *testing.T) {
	for crashed, name := range []string{"the requested member", "the owner"} {
		t.Run(name, func(t *testing.T) {
			fixture.Virtual(t, func(t *testing.T) {
				slow := make(chan struct{})
				c, all := newProfileCluster(t)
				c.Advance(time.Second) // the reconciliations after the launches end
				all[2].Containers.OnResize = func() { <-slow }
				done := make(chan error, 1)
				go func() { done <- setProfileKey(t.Context(), all[0], "limits.memory", "1GiB") }()
				c.Eventually("the trial has begun", wantMemory(all[1], 1<<30))
				all[crashed].Kill()
				close(slow)
				if err := <-done; err == nil {
					t.Error("the change has succeeded")
				}
				all[crashed].MustStart()
				c.Advance(time.Minute)
				c.Eventually("the container has the stored limit", wantMemory(all[1], 4<<30))
				fixture.Must(t, fixture.CheckEqual(profileKey(all[0], "limits.memory"), "4GiB"))
			})
		})
	}
}

func TestConcurrentProfileChangesEndWithTheStoredProfile(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c, all := newProfileCluster(t)
		var results [3]error
		var requests sync.WaitGroup
		requests.Go(func() { results[0] = setProfileKey(c.Context(), all[0], "limits.memory", "1GiB") })
		requests.Go(func() { results[1] = setProfileKey(c.Context(), all[1], "limits.memory", "3GiB") })
		requests.Go(func() { results[2] = setProfileKey(c.Context(), all[2], "limits.processes", "100") })
		requests.Wait()
		if results[0] == nil || results[1] != nil || results[2] != nil || profileKey(all[0], "limits.processes") != "100" {
			t.Errorf("the results are %v", results)
		}
		for _, s := range all[1:] {
			fixture.Must(t, wantMemory(s, 3<<30)())
		}
	})
}

func TestProfileChangeWarnsOfAMemberThatCannotTryIt(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c, all := newProfileCluster(t)
		all[2].Kill()
		c.Eventually("it is offline", func() error { return fixture.CheckEqual(all[0].Offline(all[2].Host), true) })
		var warnings []string
		user := all[0].ClientWith(client.Options{OnWarning: func(text string) { warnings = append(warnings, text) }})
		fixture.Must(t, user.UpdateProfile(t.Context(), "default", api.ProfilePut{Config: api.ConfigMap{"limits.memory": "3GiB"}}, ""))
		if !strings.Contains(fmt.Sprint(warnings), "not tried on the containers of "+all[2].Host) {
			t.Errorf("the warnings are %q", warnings)
		}
		all[2].MustStart()
		c.Eventually("it has caught up", wantMemory(all[2], 3<<30))
	})
}

func TestForbiddenProfileChangeReachesNoContainer(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := fixture.NewClusterWithPool(t, 1, fixture.Unprepared)
		s := c.Servers()[0]
		fixture.Must(t, setProfileKey(c.Context(), s, "limits.memory", "1GiB"))
		fixture.LaunchOn(s, "c1")
		fixture.Must(t, s.Do(c.Context(), "PATCH", "/1.0/projects/default", map[string]any{"config": api.ConfigMap{"limits.memory": "1GiB"}}, nil))
		c.Advance(time.Second)
		s.Containers.OnResize = func() { t.Error("the container is being changed") }
		fixture.Must(t, fixture.CheckReason(setProfileKey(c.Context(), s, "limits.memory", "2GiB"), api.ProjectLimit))
	})
}
