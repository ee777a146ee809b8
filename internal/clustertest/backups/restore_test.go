package backups_test

import (
	"bytes"
	"context"
	"errors"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"incusd/api"
	"incusd/internal/clustertest"
	"incusd/internal/clustertest/fixture"
	"incusd/internal/host/restic"
	"incusd/internal/state"
	"incusd/internal/workload/backups"
)

//test:quick
func TestInstanceIsRestoredInPlaceAsACopyAndAfterItsDeletion(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := newCluster(t, 2)
		b := c.backUp("web")
		if len(b.Volumes) != 1 || c.status(c.api, "web").LastBackupAt.IsZero() {
			t.Fatalf("the backup is %+v, and the status %+v", b, c.status(c.api, "web"))
		}
		c.write("web", "data", "two")
		c.set("/1.0/instances/web", api.ConfigMap{"user.later": "true"})

		requireReason(t, c.restore(b, api.OffsiteRestorePost{}), api.Conflict, "--as")
		c.must(c.restore(b, api.OffsiteRestorePost{Name: "web2", Copy: true}))
		c.requireContent("web2", "web2-data", "one one")
		c.requireContent("web", "data", "two two")
		if row := fixture.InstanceRow(c.first, "web2"); row.Running || row.Devices["data"]["source"] != "web2-data" {
			t.Errorf("the copy is %+v", row)
		}

		c.must(c.restore(b, api.OffsiteRestorePost{VolumeID: b.Volumes[0].SubjectID, Name: "data2", Copy: true}))
		c.must(c.restore(b, api.OffsiteRestorePost{Replace: true}))
		c.requireContent("web", "data", "one one")
		c.must(fixture.CheckRunning(c.owner, "web"))
		if row := fixture.InstanceRow(c.first, "web"); row.ID != b.SubjectID || row.Config["user.later"] != "" {
			t.Errorf("the restored instance is %+v", row)
		}

		c.write("web", "data", "three")
		c.deleteInstance("web")
		c.must(c.restore(b, api.OffsiteRestorePost{}))
		c.requireContent("web", "data", "one three") // the volume has survived, and decides the member
		c.must(fixture.CheckRunning(c.owner, "web"))

		c.deleteInstance("web")
		c.must(c.first.Do(c.Context(), "DELETE", fixture.CustomVolumes+"/data", nil, nil))
		c.must(c.restore(b, api.OffsiteRestorePost{}))
		c.requireContent("web", "data", "one one")
	})
}

func TestRestoreOfTheDisksKeepsTheKeysExceptThoseOfAnotherImage(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := newCluster(t, 1)
		setVersion := func(v string) {
			c.set("/1.0/instances/web", api.ConfigMap{api.ApplicationKey: "true", "volatile.base_image": v, "oci.entrypoint": v, "user.v": v})
		}
		setVersion("v1")
		b := c.backUp("web")
		setVersion("v2")
		c.must(c.restore(b, api.OffsiteRestorePost{Replace: true, DiskOnly: true}))
		config := fixture.InstanceRow(c.first, "web").Config
		if config["volatile.base_image"] != "v1" || config["oci.entrypoint"] != "v1" || config["user.v"] != "v2" {
			t.Errorf("the configuration is %v", config)
		}
	})
}

func TestFilesAreFoundWhereTheContainerSeesThem(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := newCluster(t, 1)
		c.must(os.WriteFile(c.paths("web", "data")[1], []byte("in the volume"), 0o600))
		b := c.backUp("web")
		for path, want := range map[string]string{"/file": "one", "var/data/file": "in the volume", "/../../file": "one"} {
			var got []byte
			c.must(c.api.ReadOffsiteBackupFile(c.Context(), fileIn(b, path), func(_ http.Header, r io.Reader) (err error) {
				got, err = io.ReadAll(r)
				return err
			}))
			if string(got) != want {
				t.Errorf("%s has %q, want %q", path, got, want)
			}
		}
		files, err := c.api.OffsiteBackupFiles(c.Context(), fileIn(b, "/var/data"))
		if err != nil || len(files) != 1 || files[0].Mode != 0o600 {
			t.Errorf("got %+v, %v", files, err)
		}
		_, err = c.api.OffsiteBackupFiles(c.Context(), fileIn(b, "../../index.json"))
		requireReason(t, err, api.NotFound)
		requireReason(t, c.api.ReadOffsiteBackupFile(c.Context(), fileIn(b, "/"), nil), api.BadRequest, "not a regular file")

		inVolume := fileIn(b, "../..")
		inVolume.VolumeID = b.Volumes[0].SubjectID
		if files, err := c.api.OffsiteBackupFiles(c.Context(), inVolume); err != nil || len(files) != 1 || files[0].Name != "file" {
			t.Errorf("the volume has %+v, %v", files, err)
		}
		inVolume.VolumeID = "other"
		_, err = c.api.OffsiteBackupFiles(c.Context(), inVolume)
		requireReason(t, err, api.NotFound, "volume")
	})
}

func TestBlockVolumeIsRestored(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := newCluster(t, 1)
		post := api.StorageVolumesPost{Name: "disk", ContentType: api.VolumeBlock}
		post.Config = api.ConfigMap{"size": "1MiB"}
		c.must(c.first.Do(c.Context(), "POST", fixture.CustomVolumes, post, nil))
		image := func(name string) string {
			found, _ := filepath.Glob(filepath.Join(c.first.Dir(), "storage-pools", "local", "custom", "default_"+name, "*"))
			if len(found) != 1 {
				t.Fatalf("the volume has %v", found)
			}
			return found[0]
		}
		content := bytes.Repeat([]byte("data"), 1<<18)
		c.must(os.WriteFile(image("disk"), content, 0o600))
		c.must(c.restore(c.backUp("disk"), api.OffsiteRestorePost{Name: "copy", Copy: true}))
		if got, err := os.ReadFile(image("copy")); !bytes.Equal(got, content) {
			t.Errorf("the copy differs: %v", err)
		}
	})
}

func TestFailedRestoreChangesNothing(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := newCluster(t, 1)
		b := c.backUp("web")
		c.write("web", "data", "two")
		for _, post := range []api.OffsiteRestorePost{{Replace: true}, {Name: "web2", Copy: true}} {
			for failing := 1; failing <= 2; failing++ {
				calls := 0
				c.Restic.SetHook(func(_ context.Context, method string, _ restic.Repository) error {
					if method == "Restore" {
						if calls++; calls == failing {
							return api.Errorf(api.Unavailable, "connection lost")
						}
					}
					return nil
				})
				requireReason(t, c.restore(b, post), api.RepositoryFailed, "connection lost")
				c.requireContent("web", "data", "two two")
				c.must(fixture.CheckRunning(c.first, "web"))
				if view := c.first.View(); len(view.Instances("")) != 1 || len(view.Entities(state.EntityVolume)) != 1 {
					t.Fatalf("%+v has left %v and %v", post, view.Instances(""), view.Entities(state.EntityVolume))
				}
			}
		}
		c.Restic.SetHook(func(context.Context, string, restic.Repository) error { return nil })
		bad := api.OffsiteRestorePost{Name: "web2", Copy: true, Config: api.ConfigMap{"limits.memory": "lots"}}
		if _, err := c.api.RestoreOffsiteBackup(c.Context(), "offsite", b.ID, bad); err == nil {
			t.Error("invalid settings are not refused before the operation")
		}
	})
}

func TestCrashDuringARestoreLeavesTheOldDataAndCanBeRepeated(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		hold, caught, release := fixture.HoldAt(backups.PointFilled)
		c := newCluster(t, 1, hold)
		b := c.backUp("web")
		c.write("web", "data", "two")
		_, err := c.api.RestoreOffsiteBackup(c.Context(), "offsite", b.ID, api.OffsiteRestorePost{Replace: true})
		c.must(err)
		c.awaitClosed(caught)
		fixture.KillBlocked(c.Cluster, c.first, release)
		clustertest.OnFailpoint(nil)(c.first)
		c.first.MustStart()
		c.Advance(time.Minute) // a retry of the interrupted restore would be due
		c.requireContent("web", "data", "two two")
		c.must(c.restore(b, api.OffsiteRestorePost{Replace: true}))
		c.requireContent("web", "data", "one one")
	})
}

func TestRestoredServerSaysWhatItHasYetToExamineAndARefillEndsItsWarning(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := newCluster(t, 1)
		b := c.backUp("web")
		stored, err := c.first.Backup(c.Context())
		c.must(err)
		c.first.Kill()

		c.use(c.AddServer(clustertest.WithRealPools, clustertest.WithClock(c.now)))
		restored := make(chan error, 1)
		go func() { restored <- c.first.Restore(c.Context(), stored, "m1", c.first.Address(), "local=dir") }()
		for len(restored) == 0 {
			statuses, _ := c.api.BackupStatuses(c.Context(), false)
			if slices.ContainsFunc(statuses, func(s api.BackupStatus) bool { return !s.LacksData && !s.DataUnknown }) {
				t.Errorf("a record seems to have data: %+v", statuses)
			}
			c.Advance(5 * time.Millisecond)
		}
		c.must(<-restored)
		c.awaitWarning(state.WarnInstance, true)
		c.must(c.restore(b, api.OffsiteRestorePost{}))
		c.awaitWarning(state.WarnInstance, false)
		if status := c.status(c.api, "web"); status.LacksData || status.DataUnknown {
			t.Errorf("the status is %+v", status)
		}
	})
}

//test:quick
func TestLostClusterIsRebuiltAndLeavesTheRepositoryAloneUntilResumed(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := newCluster(t, 3)
		c.set("/1.0/instances/web", api.ConfigMap{api.BackupsSchedule: "@hourly"})
		b := c.backUp("web")
		c.skip(15 * time.Minute) // the cluster state follows the batch
		for _, s := range c.Servers() {
			s.Kill()
		}

		c.use(c.AddServer(clustertest.WithRealPools, clustertest.WithClock(c.now)))
		var stored []byte
		fetch := func(post api.ClusterBackupPost) error {
			return c.api.ReadClusterBackup(c.Context(), post, func(_ string, r io.Reader) (err error) {
				stored, err = io.ReadAll(r)
				return err
			})
		}
		if err := fetch(api.ClusterBackupPost{Connection: api.BackupConnection{URL: repositoryURL, Password: "wrong"}}); !errors.Is(err, restic.ErrWrongPassword) {
			t.Fatalf("got %v", err)
		}
		c.must(fetch(api.ClusterBackupPost{Connection: connection}))
		c.must(c.first.Restore(c.Context(), stored, "new", c.first.Address(), "local=dir"))
		if !c.status(c.api, "web").LacksData {
			t.Fatal("the instance has data")
		}
		c.must(c.restore(b, api.OffsiteRestorePost{}))
		c.requireContent("web", "data", "one one")
		c.Eventually("web runs", func() error { return fixture.CheckRunning(c.first, "web") })

		before := len(c.backups(c.api, "web")) + len(c.backups(c.api, ""))
		c.skip(2 * time.Hour)
		requireReason(t, c.tryBackUp(c.api, "web"), api.Conflict, "repo resume")
		requireReason(t, c.act(api.RepositoryPrune), api.Conflict, "repo resume")
		if after := len(c.backups(c.api, "web")) + len(c.backups(c.api, "")); after != before || c.warning(state.WarnBackupRepository) == "" {
			t.Fatalf("the restored cluster has added %d backups, or does not warn", after-before)
		}
		c.must(c.api.SetBackupRepositoryState(c.Context(), "offsite", api.RepositoryResume))
		c.skip(0)
		history := c.backups(c.api, "web")
		if latest := history[len(history)-1]; time.Since(latest.CreatedAt) > 75*time.Second || latest.SubjectID != b.SubjectID || latest.Foreign {
			t.Errorf("the history does not continue: %+v", history)
		}
	})
}

func TestRestoreThatIsCanceledDuringTheKillRestartsAContainerWithoutAutostart(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := newCluster(t, 1)
		c.set("/1.0/instances/web", api.ConfigMap{"boot.autostart": "false"})
		b, killed := c.backUp("web"), make(chan struct{})
		c.write("web", "data", "two")
		c.owner.Containers.OnKill = func(ctx context.Context) error {
			close(killed)
			time.Sleep(time.Second) // the runtime cleans up
			return ctx.Err()
		}
		op, err := c.api.RestoreOffsiteBackup(c.Context(), "offsite", b.ID, api.OffsiteRestorePost{Replace: true})
		c.must(err)
		c.awaitClosed(killed)
		c.must(c.first.Do(c.Context(), "DELETE", "/1.0/operations/"+op.ID, nil, nil))
		if c.await(c.api)(op, nil) == nil {
			t.Fatal("the canceled restore has succeeded")
		}
		c.Eventually("the container runs again", func() error { return fixture.CheckRunning(c.owner, "web") })
		c.requireContent("web", "data", "two two")
	})
}
