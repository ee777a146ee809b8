package instances_test

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"incusd/api"
	"incusd/internal/clustertest/fixture"
	"incusd/internal/workload/instances"
)

// persistPost creates the directory /NAME with a file in c1, and the volume NAME. It returns the request that joins the two.
func (c *updateCluster) persistPost(name string) api.InstancePersistPost {
	dir := filepath.Join(c.Owner.Dir(), "storage-pools/local/containers", fixture.InstanceRow(c.Owner, "c1").Root(), "rootfs", name)
	fixture.Must(c.t, os.Mkdir(dir, 0o755))
	fixture.Must(c.t, os.WriteFile(filepath.Join(dir, name+".db"), nil, 0o644))
	fixture.Must(c.t, c.Owner.Run(c.Context(), "POST", "/1.0/storage-pools/local/volumes/custom", map[string]string{"name": name}))
	return api.InstancePersistPost{Devices: map[string]api.ConfigMap{name: {"type": "disk", "pool": "local", "source": name, "path": "/" + name}}}
}

func TestContainerRunsAfterACrashDuringPersist(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := newUpdateCluster(t, 1)
		c.Set(api.ConfigMap{"boot.autorestart": "false"})
		for n, point := range []string{instances.PointStopped, instances.PointSeeding, instances.PointConfigured, instances.PointStartRecorded} {
			name := fmt.Sprint("data", n)
			post, trap, done := c.persistPost(name), fixture.NewTrap(point), make(chan error, 1)
			c.trap.Store(trap)
			go func() { done <- c.Run("POST", "/c1/persist", post) }()
			select {
			case <-trap.Caught:
			case err := <-done:
				t.Fatalf("the request has not reached %s: %v", point, err)
			}
			fixture.KillBlocked(c.Cluster, c.Owner, trap.Release)
			c.Owner.MustStart()
			<-done
			c.require("v1", true)
			_, attached := fixture.InstanceRow(c.Owner, "c1").Devices[name]
			copies, _ := filepath.Glob(filepath.Join(c.Owner.Dir(), "storage-pools/local/custom/*", name+".db"))
			if attached != (point == instances.PointStartRecorded) || attached && len(copies) != 1 {
				t.Errorf("crash at %s: the disk is attached: %t; the copies are %v", point, attached, copies)
			}
		}
	})
}

func TestFailedPersistStartsTheContainerWithoutTheDisks(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := newUpdateCluster(t, 1)
		post := c.persistPost("data")
		post.Devices["file"] = c.persistPost("file").Devices["file"]
		post.Devices["file"]["source"] = "file/copy"
		fixture.RequireMentions(t, c.Run("POST", "/c1/persist", post), "not a regular file")
		c.require("v1", true)
		if devices := fixture.InstanceRow(c.Owner, "c1").Devices; devices["data"] != nil {
			t.Errorf("the devices are %v", devices)
		}
		fixture.RequireMentions(t, c.Run("POST", "/c1/persist", post), `"data" has files`) // they are outdated by now
		post.Devices["data"]["readonly"] = "true"
		fixture.RequireMentions(t, c.Run("POST", "/c1/persist", post), "cannot take files")
	})
}
