package clustertest

import (
	"context"
	"time"

	"incusd/api"
	"incusd/internal/testenv/liveness"
)

// RequireLive requires that each of the servers accepts a write in time, now that the last fault has ended. Without arguments,
// it checks all servers, including those that should be running and are not.
func (c *Cluster) RequireLive(servers ...*Server) {
	c.T.Helper()
	if len(servers) == 0 {
		servers = c.Servers()
	}
	writers := make(map[string]liveness.Writer)
	for _, s := range servers {
		writers[s.Host] = func(ctx context.Context, key, value string) error {
			return s.Do(ctx, "PATCH", "/1.0", api.ServerPut{Config: api.ConfigMap{key: value}}, nil)
		}
	}
	if err := liveness.Check(c.T.Context(), time.Now(), writers); err != nil {
		c.T.Fatal(err)
	}
}
