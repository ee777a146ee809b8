package replicas_test

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"incusd/api"
	"incusd/internal/clustertest/fixture"
	"incusd/internal/workload/instances"
)

func TestFilesAreRefusedOfflineWhileTheRootMayHaveBeenReplaced(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := newReplicaCluster(t)
		m2 := c.Servers()[1]
		m2.Containers.RealRoots = true
		fixture.Must(t, m2.Run(c.Context(), "PUT", "/1.0/instances/c1/state", api.InstanceStatePut{Action: "stop"}))
		held, done := &fixture.HeldPoint{
			Point: instances.PointVolumeCreated, Caught: make(chan struct{}), Release: make(chan error, 1),
		}, make(chan error)
		c.Hold.Store(held)
		go func() { done <- m2.Run(c.Context(), "PUT", "/1.0/instances/c1", api.InstancePut{Restore: "before"}) }()
		<-held.Caught
		c.Net.Isolate("m2", "m1", "m3")
		if err := m2.Do(c.Context(), "POST", "/1.0/instances/c1/files?path=/marker", "pushed", nil); !errors.Is(err, api.NoQuorum) {
			t.Errorf("a push: %v", err)
		}
		c.Net.Heal()
		held.Release <- errors.New("the restore ends here")
		<-done
	})
}

func TestFilePushAfterARestoreOnALaggingOwnerReachesTheRestoredRoot(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := newReplicaCluster(t)
		m2 := c.Servers()[1]
		m2.Containers.RealRoots = true
		fixture.Must(t, m2.Run(c.Context(), "PUT", "/1.0/instances/c1/state", api.InstanceStatePut{Action: "stop"}))
		m2.Lag(fixture.Lag)
		fixture.Must(t, m2.Run(c.Context(), "PUT", "/1.0/instances/c1", api.InstancePut{Restore: "before"}))
		fixture.Must(t, fixture.SetConfig(c.Leader(), "user.x", "1"))
		fixture.Must(t, m2.Do(c.Context(), "POST", "/1.0/instances/c1/files?path=/marker", "pushed", nil))
		c.RequireConverged()
		if got, _ := os.ReadFile(c.files("c1")[0]); string(got) != `"pushed"` {
			t.Errorf("the file has %q", got)
		}
	})
}

func TestLaggingHolderKeepsOnlyTheLatestCheckpoint(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := newReplicaCluster(t)
		m3 := c.Servers()[2]
		m3.Lag(fixture.Lag)
		for _, text := range []string{"a", "bb", "ccc"} {
			c.write(text)
			c.mustSync()
		}
		c.Advance(2 * fixture.Lag) // the holder applies the last round, and cleans up
		var markers []string
		fixture.Must(t, filepath.WalkDir(filepath.Join(m3.Dir(), "storage-pools"), func(path string, entry fs.DirEntry, err error) error {
			if err == nil && entry.Name() == "marker" {
				markers = append(markers, path)
			}
			return err
		}))
		if len(markers) != 2 {
			t.Errorf("the holder has other files than those of one round of two volumes: %q", markers)
		}
	})
}

func TestTakeoverOnALaggingHolderReportsTheStart(t *testing.T) {
	for name, fails := range map[string]bool{"success": false, "failure": true} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			fixture.Virtual(t, func(t *testing.T) {
				c := newReplicaCluster(t)
				m2, m3 := c.Servers()[1], c.Servers()[2]
				c.crash(m2)
				fixture.NewActionLog(m3).SetFailure("start c1", fails)
				m3.Lag(fixture.Lag)
				// Each of the three attempts commits its beginning and its failure, and waits for the lag of both.
				ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
				defer cancel()
				err := m3.Run(ctx, "POST", "/1.0/instances/c1/replica", api.ReplicaPost{Action: api.ReplicaTakeOver})
				if fails && (err == nil || !strings.Contains(err.Error(), "cannot start it")) {
					t.Errorf("the takeover has returned %v", err)
				}
				if err := errors.Join(err, fixture.CheckRunning(m3, "c1")); !fails && err != nil {
					t.Error(err)
				}
			})
		})
	}
}
