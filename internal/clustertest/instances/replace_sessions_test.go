package instances_test

import (
	"testing"
	"time"

	"github.com/pkg/sftp"

	"incusd/api"
	"incusd/internal/clustertest/fixture"
	"incusd/internal/workload/instances"
)

// openFiles begins an SFTP session on c1.
func (c *updateCluster) openFiles() *sftp.Client {
	c.t.Helper()
	conn, err := c.Owner.Client().Files(c.Context(), "c1")
	fixture.Must(c.t, err)
	files, err := sftp.NewClientPipe(conn, conn)
	fixture.Must(c.t, err)
	c.t.Cleanup(func() { files.Close() })
	return files
}

func (c *updateCluster) requireEnded(files *sftp.Client) {
	c.t.Helper()
	ended := make(chan error, 1)
	go func() { ended <- files.Wait() }()
	select {
	case <-ended:
	case <-time.After(time.Second):
		c.t.Error("the file session has outlived its root volume")
	}
}

func TestReplacementOfTheRootVolumeEndsFileSessions(t *testing.T) {
	for name, replace := range map[string]func(c *updateCluster) error{
		"restore": func(c *updateCluster) error {
			c.Snapshot("c1", "old")
			return c.Run("PUT", "/c1", api.InstancePut{Restore: "old"})
		},
		"rebuild": func(c *updateCluster) error {
			return c.Run("POST", "/c1/rebuild", map[string]any{"source": api.InstanceSource{Type: "image", Alias: "v2"}})
		},
		"update": func(c *updateCluster) error { return c.update("v2") },
	} {
		t.Run(name, func(t *testing.T) {
			fixture.Virtual(t, func(t *testing.T) {
				c := newUpdateCluster(t, 1)
				c.MustRun("PUT", "/c1/state", api.InstanceStatePut{Action: "stop"})
				files := c.openFiles()
				fixture.Must(t, replace(c))
				c.requireEnded(files)
			})
		})
	}
}

func TestRollbackOfAnUpdateEndsFileSessions(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := newUpdateCluster(t, 1)
		trap, done := c.updateUntil("broken", instances.PointUpdateTried)
		c.Owner.Containers.Halt(c.id, false)
		files := c.openFiles()
		close(trap.Release)
		<-done
		c.require("v1", true)
		c.requireEnded(files)
	})
}

func TestFileRequestWaitsForTheSwitchOfAnUpdate(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := newUpdateCluster(t, 1)
		c.MustRun("PUT", "/c1/state", api.InstanceStatePut{Action: "stop"})
		trap, done := c.updateUntil("v2", instances.PointUpdateSaved)
		pushed := make(chan error, 1)
		go func() { pushed <- c.Owner.Do(c.Context(), "POST", "/1.0/instances/c1/files?path=/late", "pushed", nil) }()
		c.Advance(5 * time.Second)
		if len(pushed) > 0 {
			t.Error("a file was pushed after the update's last check for data")
		}
		close(trap.Release)
		<-done
		fixture.Must(t, <-pushed)
	})
}

func TestPublishIsRefusedDuringAFileSession(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := newUpdateCluster(t, 1)
		c.MustRun("PUT", "/c1/state", api.InstanceStatePut{Action: "stop"})
		publish := func() error {
			return c.Owner.Run(c.Context(), "POST", "/1.0/images", map[string]any{"source": map[string]string{"type": "instance", "name": "c1"}})
		}
		files := c.openFiles()
		fixture.RequireMentions(t, publish(), "file session")
		files.Close()
		fixture.Must(t, publish())
		c.openFiles()
	})
}
