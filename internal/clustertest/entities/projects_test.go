package entities_test

import (
	"errors"
	"fmt"
	"sync"
	"testing"

	"incusd/api"
	"incusd/internal/clustertest"
	"incusd/internal/clustertest/fixture"
)

// tenant creates the project "shop" with these rules, and a root disk in its default profile.
func tenant(t *testing.T, c *clustertest.Cluster, rules api.ConfigMap) {
	t.Helper()
	s := c.Servers()[0]
	err := s.Do(c.Context(), "POST", "/1.0/projects", api.ProjectsPost{Name: "shop", ProjectPut: api.ProjectPut{Config: rules}}, nil)
	if err == nil {
		profile := api.ProfilePut{Devices: map[string]api.ConfigMap{"root": {"type": "disk", "path": "/", "pool": "local"}}}
		err = s.Do(c.Context(), "PUT", "/1.0/profiles/default?project=shop", profile, nil)
	}
	if err != nil {
		t.Fatal(err)
	}
}

func TestProjectGoesWithItsInstancesWhereverTheyAre(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := fixture.NewClusterWithPool(t, 3, fixture.Unprepared)
		all := c.Servers()
		tenant(t, c, nil)
		for n := range 6 {
			post := fixture.EmptyInstance(fmt.Sprintf("c%d", n))
			post.Start, post.Ephemeral = n < 4, n == 3
			if err := all[0].Run(c.Context(), "POST", "/1.0/instances?project=shop", post); err != nil {
				t.Fatal(err)
			}
		}
		if err := all[0].Run(c.Context(), "POST", "/1.0/instances", fixture.EmptyInstance("other")); err != nil {
			t.Fatal(err)
		}
		if err := all[1].Do(c.Context(), "DELETE", "/1.0/projects/shop", nil, nil); !errors.Is(err, api.InUse) {
			t.Errorf("without force: %v", err)
		}
		if err := all[1].Do(c.Context(), "DELETE", "/1.0/projects/default?force=1", nil, nil); err == nil {
			t.Error("the default project is deleted")
		}
		all[2].Stop()
		c.Eventually("the member is seen to be offline", func() error {
			if !all[0].Offline(all[2].Host) {
				return errors.New("it is online")
			}
			return nil
		})
		if err := all[1].Do(c.Context(), "DELETE", "/1.0/projects/shop?force=1", nil, nil); !errors.Is(err, api.MemberOffline) {
			t.Errorf("with a member that is away: %v", err)
		}
		if err := all[2].Start(); err != nil {
			t.Fatal(err)
		}
		c.Eventually("the project can be deleted", func() error {
			return all[1].Do(c.Context(), "DELETE", "/1.0/projects/shop?force=1", nil, nil)
		})
		c.Eventually("nothing else is gone", func() error { return fixture.CheckHostsMatchRows(c) })
		if left := all[0].View().Instances(""); len(left) != 1 || left[0].Name != "other" {
			t.Errorf("there are %v", left)
		}
	})
}

// Two requests that each fit, and do not fit together, meet in the replicated store.
//
//test:quick
func TestLimitOfAProjectHoldsForConcurrentCreations(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := fixture.NewClusterWithPool(t, 3, fixture.Unprepared)
		tenant(t, c, api.ConfigMap{"limits.memory": "1GiB"})
		failed := make([]error, 6)
		var wg sync.WaitGroup
		for n := range failed {
			wg.Go(func() {
				post := fixture.EmptyInstance(fmt.Sprintf("c%d", n))
				post.Config = api.ConfigMap{"limits.memory": "400MiB"}
				failed[n] = c.Servers()[n%3].Run(c.Context(), "POST", "/1.0/instances?project=shop", post)
			})
		}
		wg.Wait()
		made := 0
		for _, err := range failed {
			if err == nil {
				made++
			} else if !errors.Is(err, api.ProjectLimit) {
				t.Error(err)
			}
		}
		if made != 2 {
			t.Errorf("%d were made", made)
		}
		c.Eventually("nothing is left of the others", func() error { return fixture.CheckHostsMatchRows(c) })
	})
}
