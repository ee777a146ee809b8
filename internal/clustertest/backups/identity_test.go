package backups_test

import (
	"slices"
	"strings"
	"testing"
	"time"

	"incusd/api"
	"incusd/internal/clustertest/fixture"
	"incusd/internal/workload/backups"
)

func (c *cluster) deleteVolume(name string) {
	c.t.Helper()
	c.must(c.first.Do(c.Context(), "DELETE", fixture.CustomVolumes+"/"+name, nil, nil))
}

func (c *cluster) renameVolume(from, to string) {
	c.t.Helper()
	c.must(c.first.Do(c.Context(), "POST", fixture.CustomVolumes+"/"+from, api.StorageVolumePost{Name: to}, nil))
}

// requireSource requires the volume of the disk "data" of an instance; "" if it has none.
func (c *cluster) requireSource(instance, want string) {
	c.t.Helper()
	c.must(c.first.Do(c.Context(), "GET", "/1.0/instances/"+instance, nil, nil)) // the member catches up
	if got := fixture.InstanceRow(c.first, instance).Devices["data"]["source"]; got != want {
		c.t.Fatalf("%s mounts %q, want %q", instance, got, want)
	}
}

func TestRestoreLeavesNamesakesAloneUnlessTheRequestNamesTheirID(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := newCluster(t, 1)
		b := c.backUp("web")
		volume := b.Volumes[0].SubjectID
		c.deleteInstance("web")
		c.deleteVolume("data")
		c.launch("default", "web", "data")
		c.write("web", "data", "other")

		requireReason(t, c.restore(b, api.OffsiteRestorePost{Replace: true}), api.Conflict, "another one", "--overwrite")
		requireReason(t, c.restore(b, api.OffsiteRestorePost{Replace: true, VolumeID: volume}), api.Conflict, "another one")
		requireReason(t, c.restore(b, api.OffsiteRestorePost{Replace: true, Overwrite: b.SubjectID}), api.Conflict, "another one")
		c.must(c.restore(b, api.OffsiteRestorePost{Name: "first"}))
		c.requireSource("first", "data-restored")
		c.requireContent("first", "data-restored", "one one")
		c.requireContent("web", "data", "other other")

		// The restored ones are found again by their lineage.
		requireReason(t, c.restore(b, api.OffsiteRestorePost{Name: "second"}), api.Conflict, `under the name "first"`)
		requireReason(t, c.restore(b, api.OffsiteRestorePost{Name: "data", VolumeID: volume, Replace: true}), api.Conflict, "data-restored")
		c.write("first", "data-restored", "two")
		c.must(c.restore(b, api.OffsiteRestorePost{Name: "first", Replace: true}))
		c.requireContent("first", "data-restored", "one one")
		c.requireContent("web", "data", "other other")

		c.deleteInstance("first")
		c.deleteVolume("data-restored")
		c.must(c.restore(b, api.OffsiteRestorePost{Replace: true, Overwrite: c.status(c.api, "web").SubjectID}))
		c.requireSource("web", "data")
		c.requireContent("web", "data", "one one")
	})
}

func TestInstanceDoesNotMountANamesakeOfAVolumeThatItsBackupLeavesOut(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := newCluster(t, 1)
		c.set(fixture.CustomVolumes+"/data", api.ConfigMap{api.BackupsExclude: "true"})
		b := c.backUp("web")
		c.deleteInstance("web")
		c.renameVolume("data", "renamed")
		c.launch("default", "shop", "data")
		c.must(c.restore(b, api.OffsiteRestorePost{}))
		c.requireSource("web", "renamed")

		c.deleteInstance("web")
		c.deleteVolume("renamed")
		c.must(c.restore(b, api.OffsiteRestorePost{}))
		c.requireSource("web", "")
		if fixture.InstanceRow(c.first, "web").Running {
			t.Error("the instance was started without its disk")
		}
	})
}

func TestVolumeThatIsSwappedDuringARestoreIsNotMounted(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		hold, caught, release := fixture.HoldAt(backups.PointFilled)
		c := newCluster(t, 1, hold)
		b := c.backUp("web")
		put := fixture.EmptyInstance("web").InstancePut // without the disk
		put.Config = fixture.InstanceRow(c.first, "web").Config
		put.Architecture = fixture.InstanceRow(c.first, "web").Architecture
		c.must(c.first.Run(c.Context(), "PUT", "/1.0/instances/web", put))
		op, err := c.api.RestoreOffsiteBackup(c.Context(), "offsite", b.ID, api.OffsiteRestorePost{Replace: true})
		c.must(err)
		c.awaitClosed(caught)
		c.renameVolume("data", "renamed")
		c.launch("default", "shop", "data")
		close(release)
		requireReason(t, c.await(c.api)(op, nil), api.Conflict, "renamed, moved or deleted")
		c.requireSource("web", "")
	})
}

func TestOnlyOneOfTwoConcurrentRestoresOfAVolumeSucceeds(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		hold, caught, release := fixture.HoldAt(backups.PointFilled)
		c := newCluster(t, 1, hold)
		b := c.backUp("web")
		c.deleteInstance("web")
		c.deleteVolume("data")
		post := api.OffsiteRestorePost{VolumeID: b.Volumes[0].SubjectID}
		op, err := c.api.RestoreOffsiteBackup(c.Context(), "offsite", b.ID, post)
		c.must(err)
		c.awaitClosed(caught)
		requireReason(t, c.restore(b, post), api.Conflict, "still being created")
		requireReason(t, c.restore(b, api.OffsiteRestorePost{}), api.Conflict, "still being created")
		close(release)
		c.must(c.await(c.api)(op, nil))
		c.must(c.restore(b, api.OffsiteRestorePost{}))
		c.requireSource("web", "data")
	})
}

func TestNoHintLeadsFromADeletedVolumeToItsNamesake(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := newCluster(t, 2)
		deleted := c.backUp("data")
		c.deleteInstance("web")
		c.deleteVolume("data")
		c.owner = c.first
		c.launch("default", "shop", "data")
		namesake := c.backUp("data")
		c.write("shop", "data", "shop")

		c.api = c.api.WithTarget("m2")
		err := c.restore(namesake, api.OffsiteRestorePost{Replace: true})
		requireReason(t, err, api.Conflict, `"m1"`)
		if hint := api.AsError(err).Hint; strings.Contains(hint, "--target m1") {
			t.Errorf("the hint is %q", hint)
		}
		c.must(c.restore(deleted, api.OffsiteRestorePost{}))
		c.requireContent("shop", "data", "shop shop")
	})
}

func TestInheritedBackupFollowsAnInstanceIntoAnotherProject(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := newCluster(t, 3)
		for _, name := range []string{"blue", "green"} {
			c.must(c.first.Do(c.Context(), "POST", "/1.0/projects", api.ProjectsPost{Name: name}, nil))
		}
		c.detach()
		b := c.backUp("web")
		restoreIn := func(project string, replace bool) {
			t.Helper()
			by := c.api.WithProject(project).WithTarget("m3")
			c.must(c.await(by)(by.RestoreOffsiteBackup(c.Context(), "offsite", b.ID, api.OffsiteRestorePost{Replace: replace})))
		}
		requireListed := func(project string, want int) {
			t.Helper()
			if got := c.backups(c.api.WithProject(project), "web"); len(got) != want {
				t.Fatalf("project %s lists %+v, want %d backups", project, got, want)
			}
		}
		restoreIn("green", false)
		c.backUp("web")
		requireListed("green", 1) // the origin's later backup has other data

		c.deleteInstance("web")
		restoreIn("default", false)
		requireListed("blue", 0)
		c.moveWeb("project", "blue")
		requireListed("blue", 2)
		restoreIn("blue", true)
		c.cutOwnersPower()
		c.removeOwner()
		requireListed("blue", 2)
		requireListed("green", 1)
		by := c.api.WithProject("blue").WithTarget("m1")
		c.must(c.await(by)(by.RestoreOffsiteBackup(c.Context(), "offsite", b.ID, api.OffsiteRestorePost{})))
		requireListed("green", 1) // its instance is still lost
	})
}

func TestRestoreInheritsNoBackupThatAnotherProjectHasMade(t *testing.T) {
	for _, fate := range []string{"exists", "deleted", "deleted with a backup in another repository"} {
		t.Run(fate, func(t *testing.T) {
			fixture.Virtual(t, func(t *testing.T) {
				c := newCluster(t, 1)
				c.must(c.first.Do(c.Context(), "POST", "/1.0/projects", api.ProjectsPost{Name: "blue"}, nil))
				c.detach()
				own, admin := c.backUp("web"), c.api
				c.moveWeb("project", "blue")
				c.api = admin.WithProject("blue")
				second := api.BackupRepositoriesPost{Name: "second", Connection: api.BackupConnection{URL: "/srv/backups", Password: "p"}}
				c.must(admin.AddBackupRepository(c.Context(), second))
				repository := "offsite"
				if strings.Contains(fate, "another") {
					repository = "second"
				}
				c.Advance(time.Second) // backups are ordered by their times
				c.must(c.await(c.api)(c.api.CreateOffsiteBackup(c.Context(), repository, own.SubjectID)))
				if fate != "exists" {
					c.must(c.first.Run(c.Context(), "DELETE", "/1.0/instances/web?project=blue", nil))
				}
				c.api = admin
				c.must(c.restore(own, api.OffsiteRestorePost{}))
				if got := c.backups(admin, "web"); len(got) != 1 || got[0].ID != own.ID {
					t.Errorf("the restored instance has the backups %+v", got)
				}
				others, err := admin.OffsiteBackups(c.Context(), "second", false)
				if err != nil || slices.ContainsFunc(others, func(b api.OffsiteBackup) bool { return b.Name == "web" }) {
					t.Errorf("the second repository has %+v for the project: %v", others, err)
				}
			})
		})
	}
}
