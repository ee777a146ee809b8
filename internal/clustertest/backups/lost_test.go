package backups_test

import (
	"context"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"incusd/api"
	"incusd/internal/clustertest/fixture"
	"incusd/internal/host/restic"
	"incusd/internal/host/storage"
)

func (c *cluster) cutOwnersPower() {
	c.t.Helper()
	fixture.AwaitRoles(c.Cluster, fixture.Voters("m1", "m2", "m3"))
	c.owner.PowerCut()
	fixture.RequireOffline(c.t, c.Cluster, c.first, c.owner)
}

func (c *cluster) removeOwner() {
	c.t.Helper()
	c.must(fixture.RemoveMember(c.Context(), c.first, c.owner.Host, true))
}

// moveWeb stops the instance "web", and moves it to another "pool" or "project".
func (c *cluster) moveWeb(kind, name string) {
	c.t.Helper()
	c.must(c.first.Run(c.Context(), "PUT", "/1.0/instances/web/state", api.InstanceStatePut{Action: "stop", Force: true}))
	c.must(c.first.Run(c.Context(), "POST", "/1.0/instances/web", map[string]any{"migration": true, kind: name}))
}

func TestLostInstanceReturnsWithItsLastProfilesAndPool(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := newCluster(t, 3)
		post := func(path, name string) {
			c.must(c.first.Do(c.Context(), "POST", path, map[string]any{"name": name}, nil))
		}
		fixture.MustCreatePool(t, c.first, "fast")
		post("/1.0/profiles", "first")
		c.must(c.first.Run(c.Context(), "PATCH", "/1.0/instances/web", map[string]any{"profiles": []string{"first"}}))
		c.backUp("web")
		post("/1.0/profiles/first", "second")
		c.moveWeb("pool", "fast")
		disks := map[string]api.ConfigMap{}
		for _, name := range []string{"saved", "unsaved"} {
			post(fixture.CustomVolumes+"?target=m3", name)
			disks[name] = api.ConfigMap{"type": "disk", "pool": "local", "source": name, "path": "/" + name}
		}
		c.must(c.first.Do(c.Context(), "PATCH", "/1.0/profiles/second", map[string]any{"devices": disks}, nil))
		c.backUp("saved")
		post(fixture.CustomVolumes+"?target=m1", "unsaved")
		c.cutOwnersPower()
		c.removeOwner()
		post("/1.0/profiles/second", "third")
		post("/1.0/profiles", "second")

		c.execute(c.requireMissing(c.api.WithTarget("m1"), "data>m1 saved>m1 web>m1 unsaved!lost"))
		row := fixture.InstanceRow(c.first, "web")
		if !slices.Equal(row.Profiles, []string{"third"}) || row.Devices["root"]["pool"] != "fast" || row.Devices["data"]["pool"] != "local" {
			t.Errorf("the instance has the profiles %q and the devices %v", row.Profiles, row.Devices)
		}
		if row.Devices["saved"] != nil || row.Devices["unsaved"]["type"] != "none" {
			t.Errorf("the instance must mount its own volume, and not the namesake of the other: %v", row.Devices)
		}
	})
}

func TestVerificationCoversWhatIsLost(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := newCluster(t, 3)
		c.set(fixture.CustomVolumes+"/data", api.ConfigMap{"size": "1MiB"})
		first, second, third := c.backUp("web"), c.backUp("web"), c.backUp("web")
		requireTrials := func(failure error) error {
			t.Helper()
			var restores atomic.Int32
			c.Restic.SetHook(func(_ context.Context, method string, _ restic.Repository) error {
				if method != "Restore" {
					return nil
				}
				restores.Add(1)
				return failure
			})
			err := c.tryRestores()
			if restores.Load() != 2 {
				t.Fatalf("%d trial restores, want those of the root disk and the volume: %v", restores.Load(), err)
			}
			return err
		}
		c.cutOwnersPower()
		c.must(requireTrials(nil))
		c.removeOwner()
		c.must(requireTrials(nil))
		tooLarge := api.Errorf(api.DiskFull, "the files do not fit").WithDetail(storage.ErrSizeExceeded)
		requireReason(t, requireTrials(tooLarge), api.Conflict, `lost volume "data"`, api.BackupTooLarge, "--missing")
		c.requireDefault(third.SubjectID, third)

		c.must(c.await(c.api)(c.api.DeleteOffsiteBackups(c.Context(), "offsite", []string{third.ID})))
		c.must(c.act(api.RepositoryVerify))
		c.must(c.Restic.Forget(c.Context(), direct, []string{second.ID}))
		for range 2 {
			requireReason(t, c.act(api.RepositoryVerify), api.Conflict, `lost instance "web"`, `lost volume "data"`, "is missing")
		}
		c.Restic.Truncate(repositoryURL, first.ID, "root/rootfs/file")
		requireReason(t, c.act(api.RepositoryVerify), api.Conflict, `lost instance "web"`, api.BackupTruncated)
		c.must(c.api.DismissMissing(c.Context(), first.SubjectID))
		c.must(c.api.DismissMissing(c.Context(), first.Volumes[0].SubjectID))
		c.must(c.act(api.RepositoryAcknowledge))
		c.must(c.act(api.RepositoryVerify))
	})
}

func TestVerificationNoticesABackupThatVanishedWithItsMember(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := newCluster(t, 3)
		c.must(c.Restic.Forget(c.Context(), direct, []string{c.backUp("data").ID}))
		c.cutOwnersPower()
		c.removeOwner()
		requireReason(t, c.act(api.RepositoryVerify), api.Conflict, `lost volume "data"`, "is missing")
	})
}

func TestRestoredInstanceMountsItsVolumeAfterItsProfileHasChanged(t *testing.T) {
	disk := func(source string) map[string]api.ConfigMap {
		return map[string]api.ConfigMap{"d": {"type": "disk", "pool": "local", "source": source, "path": "/d"}}
	}
	for name, test := range map[string]struct {
		change     map[string]any
		plan, want string // without a plan, the instance is restored by name
	}{
		"beside a namesake":    {map[string]any{"profiles": []string{"b"}}, "", "a"},
		"another profile":      {map[string]any{"profiles": []string{"b"}}, "a>m1 b>m1 data>m1 web>m1", "b"},
		"without that profile": {map[string]any{"profiles": []string{}, "devices": disk("a")}, "a>m1 b>m1 data>m1 web>m1", "a"},
	} {
		t.Run(name, func(t *testing.T) {
			fixture.Virtual(t, func(t *testing.T) {
				c := newCluster(t, 3)
				for _, name := range []string{"a", "b"} {
					c.must(c.first.Do(c.Context(), "POST", fixture.CustomVolumes+"?target=m3", map[string]any{"name": name}, nil))
					c.must(c.first.Do(c.Context(), "POST", "/1.0/profiles", map[string]any{"name": name, "devices": disk(name)}, nil))
				}
				c.must(c.first.Run(c.Context(), "PATCH", "/1.0/instances/web", map[string]any{"profiles": []string{"a"}}))
				backup := c.backUp("web")
				c.must(c.first.Run(c.Context(), "PATCH", "/1.0/instances/web", test.change))
				c.backUp("b")
				c.cutOwnersPower()
				c.removeOwner()
				c.api = c.api.WithTarget("m1")
				if test.plan != "" {
					c.execute(c.requireMissing(c.api, test.plan))
				} else {
					c.must(c.first.Do(c.Context(), "POST", fixture.CustomVolumes+"?target=m1", map[string]any{"name": "b"}, nil))
					c.must(c.restore(backup, api.OffsiteRestorePost{}))
				}
				var restored api.Instance
				c.must(c.first.Do(c.Context(), "GET", "/1.0/instances/web", nil, &restored))
				if got := restored.ExpandedDevices["d"]; got["source"] != test.want {
					t.Errorf("the disk is %v", got)
				}
			})
		})
	}
}

func TestTwoProjectsWithOneOriginKeepTheirBackupsThroughALoss(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := newCluster(t, 3)
		c.must(c.first.Do(c.Context(), "POST", "/1.0/projects", api.ProjectsPost{Name: "blue"}, nil))
		c.detach()
		c.deleteVolume("data")
		want, admin := map[string]api.OffsiteBackup{"default": c.backUp("web")}, c.api
		c.moveWeb("project", "blue")
		c.api = admin.WithProject("blue")
		want["blue"] = c.backUp("web")
		c.api = admin.WithTarget("m3")
		c.must(c.restore(want["default"], api.OffsiteRestorePost{}))
		c.cutOwnersPower()
		c.removeOwner()
		plan := c.requireMissing(admin.WithTarget("m2"), "web>m2 web>m2")
		for _, item := range plan.Items {
			if item.Restore.Backup.ID != want[item.Project].ID {
				t.Errorf("project %s would get %+v", item.Project, item.Restore.Backup)
			}
		}
		c.execute(plan)
		if got := c.backups(admin, "web"); len(got) != 1 { // the next loss chooses among these
			t.Errorf("the instance has the backups %+v", got)
		}
	})
}

func TestRestoredVolumeReturnsToItsPath(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := newCluster(t, 1)
		profile := func(path, attached string) map[string]any {
			disk := api.ConfigMap{"type": "disk", "pool": "local", "source": "data", "path": path, "attached": attached}
			return map[string]any{"name": "p", "devices": map[string]api.ConfigMap{"d": disk}}
		}
		c.detach()
		c.must(c.first.Do(c.Context(), "POST", "/1.0/profiles", profile("/data", "true"), nil))
		c.must(c.first.Run(c.Context(), "PATCH", "/1.0/instances/web", map[string]any{"profiles": []string{"p"}}))
		b := c.backUp("web")
		for _, changed := range []map[string]any{profile("/old", "true"), profile("/data", "false")} {
			c.must(c.first.Do(c.Context(), "PUT", "/1.0/profiles/p", changed, nil))
			c.must(c.restore(b, api.OffsiteRestorePost{Replace: true}))
			if got := fixture.InstanceRow(c.first, "web").Devices["d"]; got["path"] != "/data" || got["attached"] != "true" {
				t.Errorf("after %v, the disk is %v", changed, got)
			}
		}
	})
}

func TestCopyDoesNotMountItsOriginalsVolumeThroughAProfile(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := newCluster(t, 1)
		c.must(c.first.Do(c.Context(), "POST", "/1.0/profiles", map[string]any{"name": "p"}, nil))
		c.must(c.first.Run(c.Context(), "PATCH", "/1.0/instances/web", map[string]any{"profiles": []string{"p"}}))
		b := c.backUp("web")
		c.detach()
		disks := map[string]api.ConfigMap{}
		for name, path := range map[string]string{"same": "/var/data", "other": "/srv"} {
			disks[name] = api.ConfigMap{"type": "disk", "pool": "local", "source": "data", "path": path}
		}
		c.must(c.first.Do(c.Context(), "PATCH", "/1.0/profiles/p", map[string]any{"devices": disks}, nil))
		c.must(c.restore(b, api.OffsiteRestorePost{Name: "copy", Copy: true}))
		c.must(c.restore(b, api.OffsiteRestorePost{Replace: true}))
		for name, want := range map[string]string{"copy": "none", "web": ""} {
			if got := fixture.InstanceRow(c.first, name).Devices; got["same"]["type"] != "none" || got["other"]["type"] != want {
				t.Errorf("%s has the devices %v", name, got)
			}
		}
	})
}

func TestPlanNamesTheProfileAndThePoolThatWereDeletedAfterTheLoss(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := newCluster(t, 3)
		create := func() {
			c.must(c.first.Do(c.Context(), "POST", "/1.0/profiles", map[string]any{"name": "p"}, nil))
			fixture.MustCreatePool(t, c.first, "fast")
		}
		create()
		c.must(c.first.Do(c.Context(), "POST", "/1.0/storage-pools/fast/volumes/custom?target=m3", map[string]any{"name": "v"}, nil))
		c.must(c.first.Run(c.Context(), "PATCH", "/1.0/instances/web", map[string]any{"profiles": []string{"p"}}))
		c.backUp("web")
		c.backUp("v")
		c.cutOwnersPower()
		c.removeOwner()
		c.must(c.first.Do(c.Context(), "DELETE", "/1.0/profiles/p", nil, nil))
		c.must(c.first.Do(c.Context(), "DELETE", "/1.0/storage-pools/fast", nil, nil))
		items := c.requireMissing(c.api.WithTarget("m1"), "data>m1 v!lost web!lost").Items
		if !strings.Contains(items[1].Hint, "storage pool fast") || !strings.Contains(items[2].Hint, "profile p") {
			t.Errorf("the plan is %+v", items)
		}
		create()
		c.execute(c.requireMissing(c.api.WithTarget("m1"), "v>m1 data>m1 web>m1"))
	})
}
