package backups_test

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"incusd/api"
	"incusd/client"
	"incusd/internal/clustertest/fixture"
	"incusd/internal/host/restic"
)

// tenantFile returns the path of a file in the volume of addTenant.
func (c *cluster) tenantFile(project string) string {
	return filepath.Join(c.owner.Dir(), "storage-pools/local/custom", project+"_tenant-data", "file")
}

// deleteTenantsInstance lets the project have a disk limit, which a dir pool refuses for a root disk.
func (c *cluster) deleteTenantsInstance(project string) {
	c.t.Helper()
	c.must(c.first.Run(c.Context(), "PUT", "/1.0/instances/web/state?project="+project, api.InstanceStatePut{Action: "stop", Force: true}))
	c.must(c.first.Run(c.Context(), "DELETE", "/1.0/instances/web?project="+project, nil))
}

func randomData(size int) []byte {
	data := make([]byte, size)
	_, _ = rand.NewChaCha8([32]byte{}).Read(data)
	return data
}

func (c *cluster) plantSparse(path string, length int64) {
	c.t.Helper()
	c.must(os.WriteFile(path, nil, 0o600))
	c.must(os.Truncate(path, length))
}

// An endlessBackup stands for restic while it reads holes. It locks the repository until it is cancelled.
type endlessBackup struct {
	// isNext makes the next upload that of this backup.
	isNext, isRunning atomic.Bool
	prunes            atomic.Int32
}

// startEndlessBackup returns when a backup of "web" holds the repository's lock.
func (c *cluster) startEndlessBackup(by *client.Client) *endlessBackup {
	c.t.Helper()
	c.skip(0) // the first backup of the cluster state
	b := new(endlessBackup)
	b.isNext.Store(true)
	c.Restic.SetHook(func(ctx context.Context, method string, _ restic.Repository) error {
		switch {
		case method == "Backup" && b.isNext.Swap(false):
			b.isRunning.Store(true)
			<-ctx.Done()
			b.isRunning.Store(false)
		case method == "Prune":
			time.Sleep(15 * time.Second) // the client's wait for the lock
			if b.isRunning.Load() {
				return api.Errorf(api.Unavailable, "The repository is locked").WithDetail(restic.ErrLocked)
			}
			b.prunes.Add(1)
			b.isNext.Store(true)
		}
		return nil
	})
	_, err := by.CreateOffsiteBackup(c.Context(), "offsite", c.status(by, "web").SubjectID)
	c.must(err)
	c.awaitRunning(b)
	return b
}

func (c *cluster) awaitRunning(b *endlessBackup) {
	c.t.Helper()
	c.Eventually("the endless backup runs", func() error {
		if !b.isRunning.Load() {
			return fmt.Errorf("it does not, after %d prunes", b.prunes.Load())
		}
		return nil
	})
}

func (c *cluster) requireBackupWithin(by *client.Client, limit time.Duration) {
	c.t.Helper()
	ctx, cancel := context.WithTimeout(c.Context(), limit)
	defer cancel()
	op, err := by.CreateOffsiteBackup(ctx, "offsite", c.status(by, "web").SubjectID)
	c.must(err)
	_, err = by.Wait(ctx, op, nil)
	c.must(err)
}

func TestTenantsSparseFileDelaysNeitherOtherBackupsNorTheMaintenance(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := newCluster(t, 1)
		red := c.addTenant("red", api.ConfigMap{"restricted.backups": "allow"})
		c.plantSparse(c.tenantFile("red"), 8000<<30)
		c.Restic.SetHook(func(_ context.Context, method string, _ restic.Repository) error {
			return map[string]error{"Backup": api.Errorf(api.Unavailable, "restic would read for hours")}[method]
		})
		requireReason(t, c.tryBackUp(red, "web"), api.ProjectLimit, `"/file"`, "tenant-data")
		if problem := c.status(red, "web").Problem; !strings.Contains(problem, `"/file"`) {
			t.Errorf("the tenant's status says %q", problem)
		}
		c.Restic.SetHook(nil)

		c.plantSparse(c.tenantFile("red"), 2<<40)
		endless := c.startEndlessBackup(red)
		c.requireBackupWithin(c.api, 5*time.Second)
		c.must(c.act(api.RepositoryPrune))
		c.awaitRunning(endless)
	})
}

func TestAdministratorsSparseFileIsBackedUpWhileTheMaintenanceWaitsWithoutItsWindow(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := newCluster(t, 1)
		blue := c.addTenant("blue", api.ConfigMap{"restricted.backups": "allow"})
		c.plantSparse(c.paths("web", "data")[0], 8000<<30)
		endless := c.startEndlessBackup(c.api)
		c.requireBackupWithin(blue, 5*time.Second)

		prune, err := c.api.RunOnBackupRepository(c.Context(), "offsite", api.BackupRepositoryStatePost{Action: api.RepositoryPrune})
		c.must(err)
		c.awaitWindow()
		c.requireBackupWithin(blue, 20*time.Second)
		begun := time.Now()
		ctx, cancel := context.WithTimeout(t.Context(), 15*time.Minute)
		defer cancel()
		_, err = c.api.Wait(ctx, prune, nil)
		if waited := time.Since(begun); !errors.Is(err, api.RepositoryFailed) || waited < 9*time.Minute || !endless.isRunning.Load() {
			t.Errorf("the prune has ended after %v with %v", waited, err)
		}
	})
}

func TestOutgrownVolumeOnDirIsLimitedOnlyForItsTenantAndInAnotherPool(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := newCluster(t, 1)
		fixture.MustCreatePool(t, c.first, "scratch")
		red := c.addTenant("red", api.ConfigMap{"restricted.backups": "allow"})
		c.deleteTenantsInstance("red")
		c.must(os.WriteFile(c.tenantFile("red"), randomData(5<<20), 0o600))
		c.set(fixture.CustomVolumes+"/tenant-data?project=red", api.ConfigMap{"size": "1MiB"})
		c.set("/1.0/projects/red", api.ConfigMap{"limits.disk": "10MiB"})
		c.must(c.tryBackUp(red, "tenant-data"))
		try := func(pool string) error {
			post := api.BackupRepositoryStatePost{Action: api.RepositoryVerify, Restore: true, Pool: pool}
			return c.await(c.api)(c.api.RunOnBackupRepository(c.Context(), "offsite", post))
		}
		requireReason(t, try("scratch"), api.ProjectLimit, "volume tenant-data")
		c.must(try("")) // its own pool ignores the size

		id, post := c.backups(red, "tenant-data")[0].ID, api.OffsiteRestorePost{Replace: true}
		requireReason(t, c.await(red)(red.RestoreOffsiteBackup(c.Context(), "offsite", id, post)), api.ProjectLimit, "1MiB")
		c.must(os.Remove(c.tenantFile("red")))
		c.must(c.first.Run(c.Context(), "POST", "/1.0/backup-repositories/offsite/backups/"+id+"/restore?project=red", post))
		if info, err := os.Stat(c.tenantFile("red")); err != nil || info.Size() != 5<<20 {
			t.Errorf("after the administrator's restore: %v, %v", info, err)
		}
	})
}

func TestRestoreOfAVolumeStopsAtTheSizeThatTheProjectCounts(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := newCluster(t, 1)
		red := c.addTenant("red", api.ConfigMap{"restricted.backups": "allow"})
		c.must(os.WriteFile(c.tenantFile("red"), randomData(5<<20), 0o600))
		c.must(c.tryBackUp(red, "web"))
		b := c.backups(red, "web")[0]
		restore := func(post api.OffsiteRestorePost) error {
			post.VolumeID = b.Volumes[0].SubjectID
			return c.await(red)(red.RestoreOffsiteBackup(c.Context(), "offsite", b.ID, post))
		}
		c.deleteTenantsInstance("red")
		c.set(fixture.CustomVolumes+"/tenant-data?project=red", api.ConfigMap{"size": "1MiB"})
		c.must(restore(api.OffsiteRestorePost{Replace: true})) // a dir pool ignores the size

		c.set("/1.0/projects/red", api.ConfigMap{"limits.disk": "10MiB"})
		for hint, post := range map[string]api.OffsiteRestorePost{
			"incus storage volume set local tenant-data size=SIZE": {Replace: true},
			"-c size=SIZE": {Name: "copy", Copy: true, Config: api.ConfigMap{"size": "1MiB"}},
		} {
			err := restore(post)
			requireReason(t, err, api.ProjectLimit, "volume tenant-data", "1MiB")
			if got := api.AsError(err).Hint; !strings.Contains(got, hint) {
				t.Errorf("the hint is %q, want %q", got, hint)
			}
		}
		c.must(restore(api.OffsiteRestorePost{Name: "copy", Copy: true, Config: api.ConfigMap{"size": "6MiB"}}))
	})
}

func TestTenantRestoresTwoVolumesAtOnce(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := newCluster(t, 1)
		red := c.addTenant("red", api.ConfigMap{"restricted.backups": "allow"})
		c.must(c.tryBackUp(red, "web"))
		b := c.backups(red, "web")[0]
		var begun atomic.Int32
		release := make(chan struct{})
		c.Restic.SetHook(func(_ context.Context, method string, _ restic.Repository) error {
			if method == "Restore" {
				begun.Add(1)
				<-release
			}
			return nil
		})
		var operations []*api.Operation
		for n := range 5 {
			post := api.OffsiteRestorePost{VolumeID: b.Volumes[0].SubjectID, Name: fmt.Sprint("copy", n), Copy: true}
			op, err := red.RestoreOffsiteBackup(c.Context(), "offsite", b.ID, post)
			c.must(err)
			operations = append(operations, op)
		}
		c.Settles(5*time.Second, "two restores write at once", func() error { return fixture.CheckEqual(begun.Load(), 2) })
		close(release)
		for _, op := range operations {
			c.must(c.await(red)(op, nil))
		}
	})
}

func TestOverdueMaintenanceKeepsItsWindowWhileItWaits(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := newCluster(t, 1)
		c.startEndlessBackup(c.api)
		c.skip(8 * 24 * time.Hour)
		c.Consistently(2*time.Minute, "new backups cannot keep the repository from being maintained", c.checkWindowOpen)
	})
}
