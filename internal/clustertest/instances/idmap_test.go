package instances_test

import (
	"fmt"
	"sync"
	"testing"

	"incusd/api"
	"incusd/internal/clustertest/fixture"
)

// Concurrent creations do not see each other's choice of ID range yet.
func TestIsolatedInstancesGetDisjointIDRanges(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := fixture.NewClusterWithPool(t, 1, fixture.Unprepared)
		s := c.Servers()[0]
		var all sync.WaitGroup
		for n := range 8 {
			all.Go(func() {
				post := fixture.EmptyInstance(fmt.Sprintf("c%d", n))
				post.Config = api.ConfigMap{"security.idmap.isolated": "true"}
				if err := s.Run(c.Context(), "POST", "/1.0/instances", post); err != nil {
					t.Error(err)
				}
			})
		}
		all.Wait()
		has := map[string]string{}
		for _, i := range s.View().Instances("") {
			base := i.Config["volatile.idmap.base"]
			if other, taken := has[base]; taken || base == "0" {
				t.Errorf("%s has the users from %s on, and so has %q", i.Name, base, other)
			}
			has[base] = i.Name
			if i.Config["volatile.idmap.current"] != i.Config["volatile.idmap.next"] {
				t.Errorf("%s runs with %s, and not with %s", i.Name, i.Config["volatile.idmap.current"], i.Config["volatile.idmap.next"])
			}
		}
	})
}
