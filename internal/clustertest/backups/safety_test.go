package backups_test

import (
	"context"
	"fmt"
	"os"
	"sync/atomic"
	"testing"
	"time"

	"incusd/api"
	"incusd/internal/clustertest/fixture"
	"incusd/internal/host/restic"
)

func TestRestoreKeepsADetachedVolumeAndTheBackupSettings(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := newCluster(t, 1)
		c.set("/1.0/instances/web", api.ConfigMap{api.BackupsKeep: "last=1"})
		b := c.backUp("web")
		c.write("web", "data", "two")
		c.set("/1.0/instances/web", api.ConfigMap{api.BackupsKeep: "", api.BackupsSchedule: "@weekly"})
		detach := map[string]any{"devices": map[string]api.ConfigMap{"data": {"type": "none"}}}
		c.must(c.first.Do(c.Context(), "PATCH", "/1.0/instances/web", detach, nil))

		c.must(c.restore(b, api.OffsiteRestorePost{Replace: true}))
		c.requireContent("web", "data", "one two")
		if config := fixture.InstanceRow(c.first, "web").Config; config[api.BackupsKeep] != "" || config[api.BackupsSchedule] != "@weekly" {
			t.Errorf("the restore has changed the backup settings: %v", config)
		}
	})
}

func TestDamagedSnapshotPreventsNeitherRestoresNorBackups(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := newCluster(t, 1)
		good := c.backUp("web")
		c.write("web", "data", "two")
		c.Restic.DamageSnapshot(repositoryURL, c.backUp("web").ID)
		if listed := c.backups(c.api, "web"); len(listed) != 1 || listed[0].ID != good.ID {
			t.Fatalf("the backups are %+v", listed)
		}
		c.must(c.restore(good, api.OffsiteRestorePost{Replace: true}))
		c.requireContent("web", "data", "one one")
		c.launch("default", "new", "other")
		c.backUp("new")
	})
}

func TestNothingIsPrunedWhileAHostWouldMisjudgeTheLocks(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := newCluster(t, 3)
		c.must(c.act(api.RepositoryPrune))
		c.skip(40 * time.Minute) // the Date headers of the other members keep the virtual time
		requireReason(t, c.act(api.RepositoryPrune), api.Conflict, "clocks")
	})
}

func TestFailedPruneIsRetriedWithoutAnotherCheck(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := newCluster(t, 1)
		var checks, prunes atomic.Int32
		c.Restic.SetHook(func(_ context.Context, method string, _ restic.Repository) error {
			switch method {
			case "Check":
				checks.Add(1)
			case "Prune":
				prunes.Add(1)
				return os.ErrPermission
			}
			return nil
		})
		c.set(repositoryPath, api.ConfigMap{"maintenance.schedule": "30 0 * * *"})
		c.skip(time.Hour)
		c.Settles(3*time.Minute, "one check, and repeated attempts to prune", func() error {
			if checks.Load() != 1 || prunes.Load() < 2 {
				return fmt.Errorf("there were %d checks and %d attempts to prune", checks.Load(), prunes.Load())
			}
			return nil
		})
	})
}

func TestMaintenanceDoesNotDelayTheBackupsToAnotherRepository(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := newCluster(t, 1)
		c.launch("default", "db", "other")
		second := api.BackupRepositoriesPost{Name: "second", Connection: api.BackupConnection{URL: "/srv/backups", Password: "p"}}
		c.must(c.api.AddBackupRepository(c.Context(), second))
		finish := make(chan struct{})
		c.Restic.SetHook(func(ctx context.Context, method string, _ restic.Repository) error {
			if method == "Check" {
				select {
				case <-finish:
				case <-ctx.Done():
				}
			}
			return nil
		})
		_, err := c.api.RunOnBackupRepository(c.Context(), "offsite", api.BackupRepositoryStatePost{Action: api.RepositoryVerify})
		c.must(err)
		c.awaitWindow()
		waiting, err := c.api.CreateOffsiteBackup(c.Context(), "offsite", c.status(c.api, "web").SubjectID)
		c.must(err)
		c.requireRunning(time.Second, waiting)
		c.must(c.await(c.api)(c.api.CreateOffsiteBackup(c.Context(), "second", c.status(c.api, "db").SubjectID)))
		close(finish)
		c.must(c.await(c.api)(waiting, err))
	})
}
