package clustertest_test

import (
	"strings"
	"testing"
	"time"

	"incusd/api"
	"incusd/internal/clustertest"
)

func followersLag(t testing.TB) bool { return strings.HasPrefix(t.Name(), "TestWithLaggingFollowers/") }

// sizeForLag returns how many members a test needs that uses size of them. Lagging members need another one as their leader.
func sizeForLag(t *testing.T, size int) int {
	if followersLag(t) {
		return max(size, 3)
	}
	return size
}

// applyLag makes all followers lag, if the test is part of TestWithLaggingFollowers. Members beyond the first size get no
// instances, and the last of them leads.
func applyLag(c *clustertest.Cluster, size int) {
	c.T.Helper()
	if !followersLag(c.T) {
		return
	}
	withRoles(c, voters("m1", "m2", "m3"))
	all := c.Servers()
	for _, extra := range all[size:] {
		put := map[string]any{"config": api.ConfigMap{"scheduler.instance": "manual"}}
		if err := extra.Do(c.Context(), "PATCH", "/1.0/cluster/members/"+extra.Host, put, nil); err != nil {
			c.T.Fatal(err)
		}
	}
	if size < len(all) {
		if err := all[0].Do(c.Context(), "POST", "/internal/cluster/transfer-leader", api.ClusterLeader{Member: "m3"}, nil); err != nil {
			c.T.Fatal(err)
		}
	}
	c.RequireConverged()
	c.Timeout = 3 * time.Minute
	for _, s := range all {
		s.Lag(lag)
	}
}
