package instances_test

import (
	"fmt"
	"maps"
	"slices"
	"sync"
	"testing"
	"time"

	"incusd/api"
	"incusd/internal/clustertest"
	"incusd/internal/clustertest/fixture"
	"incusd/internal/state"
)

// groupSizes counts the instances of a placement group on each member that has some, in ascending order.
func groupSizes(t *testing.T, s *clustertest.Server, group string) []int {
	t.Helper()
	var list []api.Instance
	if err := s.Do(s.C.Context(), "GET", "/1.0/instances?recursion=1", nil, &list); err != nil {
		t.Fatal(err)
	}
	counts := map[string]int{}
	for _, i := range list {
		if i.ExpandedConfig[state.PlacementGroupKey] == group {
			counts[i.Location]++
		}
	}
	return slices.Sorted(maps.Values(counts))
}

func TestConcurrentLaunchesOfAPlacementGroupAreSpread(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := fixture.NewClusterWithPool(t, 3, fixture.Unprepared)
		all := c.Servers()
		profile := api.ProfilesPost{Name: "web"}
		profile.Config = api.ConfigMap{state.PlacementGroupKey: "web"}
		if err := all[0].Do(c.Context(), "POST", "/1.0/profiles", profile, nil); err != nil {
			t.Fatal(err)
		}
		for n := range 4 { // by their number alone, the others would avoid m1
			fixture.Must(t, all[0].Run(c.Context(), "POST", "/1.0/instances?target=m1", fixture.EmptyInstance(fmt.Sprintf("other%d", n))))
		}
		for n := range 2 { // a refused launch must not keep its reservation
			post := fixture.EmptyInstance(fmt.Sprintf("refused%d", n))
			post.Profiles, post.Config = []string{"web"}, api.ConfigMap{"no.such": "key"}
			if all[1].Run(c.Context(), "POST", "/1.0/instances", post) == nil {
				t.Fatal("an invalid key was accepted")
			}
		}
		for round, count := range []int{3, 9} {
			var wg sync.WaitGroup
			for n := range count {
				wg.Go(func() {
					post := fixture.EmptyInstance(fmt.Sprintf("web%d-%d", round, n))
					post.Profiles = []string{"web"}
					if round == 1 && n == 0 {
						post.Name = ""
					}
					if err := all[n%3].Run(c.Context(), "POST", "/1.0/instances", post); err != nil {
						t.Error(err)
					}
				})
			}
			wg.Wait()
			each := 1 + 3*round
			if got := groupSizes(t, all[0], "web"); !slices.Equal(got, []int{each, each, each}) {
				t.Fatalf("round %d: the members have %v", round, got)
			}
		}
		for range 3 { // at least two of these are forwarded, with the name that they were given
			post := fixture.EmptyInstance("")
			post.Profiles = []string{"web"}
			if err := all[0].Run(c.Context(), "POST", "/1.0/instances", post); err != nil {
				t.Error(err)
			}
		}
	})
}

//test:quick
func TestLaunchAvoidsMembersThatAreFullOrDead(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := fixture.NewClusterWithPool(t, 3, fixture.Unprepared)
		m1, m2, m3 := c.Servers()[0], c.Servers()[1], c.Servers()[2]
		launch := func(name, want string) {
			t.Helper()
			if err := m1.Run(c.Context(), "POST", "/1.0/instances", fixture.EmptyInstance(name)); err != nil {
				t.Fatal(err)
			}
			if got := fixture.InstanceLocation(t, m1, name); got != want {
				t.Fatalf("%s is on %s, want %s", name, got, want)
			}
		}
		m1.Hardware.SetFree(100<<20, 500<<30)
		m2.Hardware.SetFree(32<<30, 1<<30)
		m3.Hardware.SetFree(32<<30, 500<<30)
		launch("c1", "m3")
		launch("c2", "m3")

		m2.Hardware.SetFree(32<<30, 500<<30)
		c.Advance(3 * time.Second) // the measurements expire
		launch("c3", "m2")

		m2.Kill()
		c.Advance(3 * time.Second) // the measurements expire
		if m1.Offline("m2") {
			t.Fatal("m2 is marked offline already")
		}
		launch("c4", "m3")
	})
}
