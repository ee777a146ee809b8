package instances_test

import (
	"bytes"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"incusd/api"
	"incusd/client"
	"incusd/internal/clustertest"
	"incusd/internal/clustertest/fixture"
	"incusd/internal/state"
	"incusd/internal/workload/entities"
	"incusd/internal/workload/instances"
)

func diskOf(volume string) api.ConfigMap {
	return api.ConfigMap{"type": "disk", "pool": "local", "source": volume, "path": "/data"}
}

// requireCopy checks the file in the root disk and in the two volumes of a copy of c1, and that its disks mount those.
func requireCopy(t *testing.T, s *clustertest.Server, project, name, want string) {
	t.Helper()
	i, ok := s.View().InstanceNamed(project, name)
	if !ok {
		t.Fatalf("%s does not exist", name)
	}
	files := []string{filepath.Join("containers", i.Root(), "rootfs")}
	for _, disk := range []string{"data", "logs"} {
		if source := i.Devices[disk]["source"]; source != name+"-"+disk {
			t.Errorf("the disk %s of %s mounts %s", disk, name, source)
		}
		files = append(files, "custom/"+project+"_"+name+"-"+disk)
	}
	var got []string
	for _, dir := range files {
		text, _ := os.ReadFile(filepath.Join(s.Dir(), "storage-pools/local", dir, "file"))
		got = append(got, string(text))
	}
	if strings.Join(slices.Compact(got), " ") != want {
		t.Errorf("the root disk and the volumes of %s have %q, want %q", name, got, want)
	}
}

// withSourceDevices returns a request as clients send it, which repeats the devices of c1.
func (c groupFixture) withSourceDevices(name string) api.InstancesPost {
	post := copyOf(name)
	post.Devices = state.APIDevices(fixture.InstanceRow(c.Owner, "c1").Devices)
	return post
}

func (c groupFixture) setDevice(instance, name string, device api.ConfigMap) {
	fixture.Must(c.T, c.Owner.Do(c.Context(), "PATCH", "/1.0/instances/"+instance, map[string]any{"devices": map[string]any{name: device}}, nil))
}

func (c groupFixture) requireSource(instance, disk, want string) {
	c.T.Helper()
	if got := fixture.InstanceRow(c.Owner, instance).Devices[disk]["source"]; got != want {
		c.T.Errorf("the disk %s of %s mounts %q, want %q", disk, instance, got, want)
	}
}

//test:quick
func TestCopyGetsItsOwnVolumesUnlessItAsksToShare(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := newGroupFixture(t, fixture.Unprepared)
		fixture.Must(t, c.snapshot("all"))
		c.Snapshot("c1", "root")
		c.write("now")
		c.MustRun("POST", "", c.withSourceDevices("test"))
		requireCopy(t, c.Owner, "default", "test", "now")

		post := copyOf("early")
		post.Source.Source = "c1/all"
		c.MustRun("POST", "", post)
		requireCopy(t, c.Owner, "default", "early", "then")
		post.Name, post.Source.Source = "mixed", "c1/root"
		c.MustRun("POST", "", post)
		requireCopy(t, c.Owner, "default", "mixed", "then now")

		c.MustRun("PUT", "/test", api.InstancePut{Restore: "all"})
		requireCopy(t, c.Owner, "default", "test", "then now")

		post = c.withSourceDevices("worker")
		post.Source.SharedDisks, post.Devices["logs"]["readonly"] = []string{"data"}, "true"
		c.MustRun("POST", "", post)
		c.requireSource("worker", "data", "data")
		c.requireSource("worker", "logs", "logs")
		if codes := fixture.FindingCodes(t, c.Owner); !codes["volume_shared"] {
			t.Errorf("the findings are %v", codes)
		}

		c.MustRun("DELETE", "/test", nil) // its volumes stay, and are not replaced
		fixture.RequireMentions(t, c.Run("POST", "", copyOf("test")), `"test-data"`, "exists already")
		wantContent(t, c.Owner, "test-data", "now")
	})
}

func TestCopyTakesItsVolumesToAnotherMemberAndProject(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		cluster, m1 := withVolume(t, 2, fixture.Unprepared)
		c, m2 := groupFixture{fixture.Instance{Cluster: cluster, Owner: m1}, t}, cluster.Servers()[1]
		fixture.Must(t, m1.Do(c.Context(), "POST", fixture.CustomVolumes, api.StorageVolumesPost{Name: "logs"}, nil))
		post := fixture.EmptyInstance("c1")
		post.Devices["data"], post.Devices["logs"] = diskOf("data"), diskOf("logs")
		post.Devices["logs"]["path"], post.Devices["logs"]["readonly"] = "/logs", "true"
		c.MustRun("POST", "?target=m1", post)
		c.write("then")
		fixture.Must(t, c.snapshot("all"))
		c.write("now")

		c.MustRun("POST", "?target=m2", copyOf("far"))
		requireCopy(t, m2, "default", "far", "now")
		post = copyOf("early")
		post.Source.Source = "c1/all"
		c.MustRun("POST", "?target=m2", post)
		requireCopy(t, m2, "default", "early", "then")

		fixture.Must(t, m1.Do(c.Context(), "POST", "/1.0/projects", api.ProjectsPost{Name: "lab"}, nil))
		post = copyOf("c1")
		post.Source.Project = "default"
		c.MustRun("POST", "?project=lab", post)
		requireCopy(t, m1, "lab", "c1", "now")

		c.write("later")
		post = copyOf("far")
		post.Source.Refresh = true
		c.MustRun("POST", "", post)
		requireCopy(t, m2, "default", "far", "later")
	})
}

func TestCopyWithVolumesIsWholeOrAbsent(t *testing.T) {
	points := map[string]bool{ // whether the copy survives
		entities.PointCreateRecorded: false, instances.PointCreateRecorded: false, instances.PointFrozenForCopy: false,
		entities.PointCreated: false, instances.PointVolumeCreated: false, instances.PointCreated: true,
	}
	atEachPoint(t, points, func(c groupFixture, trap *fixture.Trap, crash, survives bool) {
		c.interrupt(trap, crash, func() error { return c.Run("POST", "", copyOf("test")) })
		if !survives {
			c.Eventually("nothing is left of the copy", func() error {
				view := c.Owner.View()
				return errors.Join(
					fixture.CheckEqual(len(view.InstancesOn(fixture.InstanceRow(c.Owner, "c1").MemberID)), 1),
					fixture.CheckEqual(len(view.Entities(state.EntityVolume)), 2))
			})
			c.require("then", 1)
			c.MustRun("POST", "", copyOf("test"))
		}
		c.require("then", 1)
		requireCopy(c.T, c.Owner, "default", "test", "then")
		c.MustRun("DELETE", "/test", nil)
		wantContent(c.T, c.Owner, "test-data", "then")
	})
}

// refresh sends the two requests of a refresh by Incus's client.
func (c groupFixture) refresh(post api.InstancesPost) error {
	post.Source.Refresh = true
	if err := c.Run("POST", "", post); err != nil {
		return err
	}
	return c.putSettings(post, "c1")
}

// putSettings gives a copy the settings of a request, with the volatile keys of an instance.
func (c groupFixture) putSettings(post api.InstancesPost, instance string) error {
	volatile := maps.Clone(fixture.InstanceRow(c.Owner, instance).Config)
	maps.DeleteFunc(volatile, func(key, _ string) bool { return !state.IsVolatile(key) })
	maps.Copy(volatile, post.Config)
	post.Config = volatile
	return c.Run("PUT", "/"+post.Name, post.InstancePut)
}

func TestRefreshReplacesTheVolumesOfTheCopyAndNeverAttachesThoseOfItsSource(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := newGroupFixture(t, fixture.Unprepared)
		post := c.withSourceDevices("test")
		post.Profiles = []string{"default"}
		fixture.Must(t, c.refresh(post))
		requireCopy(t, c.Owner, "default", "test", "then")
		c.write("now")
		fixture.Must(t, c.refresh(post))
		requireCopy(t, c.Owner, "default", "test", "now")

		for _, volatileOf := range []string{"c1", "test"} { // an update that is repeated, and an edit
			fixture.RequireMentions(t, c.putSettings(post, volatileOf), `would write to the volume "data"`, "device remove test data")
		}
		post.Devices["data"]["source"], post.Devices["logs"]["source"] = "test-data", "test-logs"
		c.write("later")
		fixture.Must(t, c.refresh(post))
		requireCopy(t, c.Owner, "default", "test", "later now") // a request that names a volume uses it as it is

		post = c.withSourceDevices("test")
		c.launch("c2", "test-data")
		fixture.RequireMentions(t, c.refresh(post), "would overwrite", `"c2"`)
		c.setDevice("test", "data", api.ConfigMap{"type": "none"})
		fixture.RequireMentions(t, c.refresh(post), `"test-data"`, "exists already")

		post.Source.SharedDisks = []string{"data"}
		fixture.Must(t, c.refresh(post))
		c.requireSource("test", "data", "data")
		c.requireSource("test", "logs", "test-logs")
	})
}

func TestRefreshIsOneRequestThatCreatesMissingVolumes(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := newGroupFixture(t, fixture.Unprepared)
		post := c.withSourceDevices("test")
		post.Devices["logs"] = api.ConfigMap{"type": "none"}
		c.MustRun("POST", "", post)
		c.write("now")

		post = c.withSourceDevices("test")
		post.Source.Refresh, post.Config = true, api.ConfigMap{"limits.memory": "much"}
		fixture.RequireMentions(t, c.Run("POST", "", post), "limits.memory") // and leaves no volume
		post.Config = api.ConfigMap{"user.note": "new"}
		c.MustRun("POST", "", post)
		requireCopy(t, c.Owner, "default", "test", "now")
		if config := fixture.InstanceRow(c.Owner, "test").Config; config["user.note"] != "new" {
			t.Errorf("the configuration is %v", config)
		}
	})
}

func TestRestartWithinARefreshAttachesNoVolumeOfTheSource(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := newGroupFixture(t, fixture.Unprepared)
		post := c.withSourceDevices("test")
		post.Source.Refresh, post.Profiles = true, []string{"default"}
		for range 2 { // the first refresh creates the copy
			c.MustRun("POST", "", post)
			c.Owner.Stop()
			fixture.Must(t, c.Owner.Start())
			c.Eventually("the update succeeds", func() error { return c.putSettings(post, "c1") })
			requireCopy(t, c.Owner, "default", "test", "then")
		}
	})
}

func TestRefreshKeepsTheSafeguardsThatItsRequestDoesNotSet(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := newGroupFixture(t, fixture.Unprepared)
		fixture.Must(t, c.Owner.Do(c.Context(), "POST", "/1.0/networks", api.NetworksPost{Name: "net0"}, nil))
		fixture.Must(t, c.Owner.Do(c.Context(), "POST", "/1.0/network-acls", map[string]string{"name": "web"}, nil))
		post := c.withSourceDevices("test")
		post.Config = api.ConfigMap{"snapshots.schedule": "@daily", "snapshots.expiry": "2w", "snapshots.pattern": "a%d", "user.old": "1"}
		post.Devices["eth0"] = api.ConfigMap{"type": "nic", "network": "net0", "security.acls": "web", "security.mac_filtering": "true"}
		c.MustRun("POST", "", post)

		post.Config = api.ConfigMap{"snapshots.expiry": "4w", "snapshots.pattern": ""}
		post.Devices["eth0"] = api.ConfigMap{"type": "nic", "network": "net0", "security.mac_filtering": ""}
		fixture.Must(t, c.refresh(post))
		i := fixture.InstanceRow(c.Owner, "test")
		config := api.ConfigMap{"snapshots.schedule": "@daily", "snapshots.expiry": "4w"}
		nic := api.ConfigMap{"type": "nic", "network": "net0", "security.acls": "web"}
		if !maps.Equal(state.WithoutVolatile(i.Config), config) || !maps.Equal(i.Devices["eth0"], nic) {
			t.Errorf("the configuration is %v, and the NIC %v", i.Config, i.Devices["eth0"])
		}
	})
}

func TestRestoreLeavesVolumesThatWereRenamedOrAttachedElsewhere(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := newGroupFixture(t, fixture.Unprepared)
		fixture.Must(t, c.power("c1", "stop"))
		c.Snapshot("c1", "root")
		fixture.Must(t, c.snapshot("all"))
		c.write("now")
		c.Advance(time.Second) // later volumes are younger than the snapshots

		// A copy that shared the volumes has got its own since.
		post := copyOf("old")
		post.Source.SharedDisks = []string{"data"}
		c.MustRun("POST", "", post)
		c.Snapshot("old", "shared")
		fixture.Must(t, c.Owner.Do(c.Context(), "POST", fixture.CustomVolumes, api.StorageVolumesPost{Name: "own"}, nil))
		c.setDevice("old", "data", diskOf("own"))
		for _, snapshot := range []string{"root", "shared"} {
			c.MustRun("PUT", "/old", api.InstancePut{Restore: snapshot})
			c.requireSource("old", "data", "own")
		}

		fixture.Must(t, c.Owner.Do(c.Context(), "POST", fixture.CustomVolumes+"/data", api.StorageVolumePost{Name: "renamed"}, nil))
		fixture.Must(t, c.Owner.Do(c.Context(), "POST", fixture.CustomVolumes, api.StorageVolumesPost{Name: "data"}, nil))
		fixture.Must(t, c.restore("root"))
		c.requireSource("c1", "data", "renamed")

		c.setDevice("c1", "logs", api.ConfigMap{"type": "none"})
		c.setDevice("old", "data", diskOf("logs"))
		for _, snapshot := range []string{"root", "all"} {
			fixture.RequireMentions(t, c.Run("PUT", "/c1", api.InstancePut{Restore: snapshot, OverwriteShared: true}), `"logs"`, `"old" uses`)
		}
		wantContent(t, c.Owner, "logs", "now")
	})
}

func TestRestoreKeepsTheSafeguardsOfTheInstanceAndOfItsProfiles(t *testing.T) {
	config := api.ConfigMap{"security.protection.delete": "true", "snapshots.schedule": "@daily", "snapshots.expiry": "2w"}
	options := api.ConfigMap{"security.acls": "web", "security.acls.default.egress.action": "drop", "security.mac_filtering": "true"}
	for _, fromProfile := range []bool{false, true} {
		t.Run(fmt.Sprint("profile=", fromProfile), func(t *testing.T) {
			fixture.Virtual(t, func(t *testing.T) {
				c := newGroupFixture(t, fixture.Unprepared)
				s := c.Owner
				fixture.Must(t, c.power("c1", "stop"))
				fixture.Must(t, s.Do(c.Context(), "POST", "/1.0/networks", api.NetworksPost{Name: "net0"}, nil))
				fixture.Must(t, s.Do(c.Context(), "POST", "/1.0/network-acls", map[string]string{"name": "web"}, nil))
				c.setDevice("c1", "eth0", api.ConfigMap{"type": "nic", "network": "net0", "security.acls.default.ingress.action": "allow"})
				c.Set(api.ConfigMap{"snapshots.expiry.manual": "1d"})
				c.Snapshot("c1", "open")

				nic := api.ConfigMap{"type": "nic", "network": "net0"}
				maps.Copy(nic, options)
				var put api.InstancePut
				fixture.Must(t, s.Do(c.Context(), "GET", "/1.0/instances/c1", nil, &put))
				delete(put.Config, "snapshots.expiry.manual")
				put.Config["user.later"] = "true"
				if fromProfile {
					profile := api.ProfilesPost{Name: "safe"}
					profile.Config, profile.Devices = config, map[string]api.ConfigMap{"eth0": nic}
					fixture.Must(t, s.Do(c.Context(), "POST", "/1.0/profiles", profile, nil))
					put.Profiles = append(put.Profiles, "safe")
					delete(put.Devices, "eth0")
				} else {
					maps.Copy(put.Config, config)
					put.Devices["eth0"] = nic
				}
				c.MustRun("PUT", "/c1", put)

				fixture.Must(t, c.restore("open"))
				got, devices := s.View().Expand(fixture.InstanceRow(s, "c1"))
				maps.DeleteFunc(got, func(key, _ string) bool { return state.IsVolatile(key) })
				if !maps.Equal(got, config) || !maps.Equal(devices["eth0"], nic) {
					t.Errorf("the configuration is %v, and the NIC %v", got, devices["eth0"])
				}
				fixture.RequireMentions(t, c.Run("DELETE", "/c1", nil), "delete protection")
			})
		})
	}
}

func TestRestoreKeepsAContainerPermanent(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := newGroupFixture(t, fixture.Unprepared)
		setEphemeral := func(is bool) {
			fixture.Must(t, c.Owner.Do(c.Context(), "PATCH", "/1.0/instances/c1", map[string]bool{"ephemeral": is}, nil))
		}
		setEphemeral(true)
		c.Snapshot("c1", "trial")
		setEphemeral(false)
		fixture.Must(t, c.restore("trial"))
		if fixture.InstanceRow(c.Owner, "c1").Ephemeral {
			t.Error("the next stop would delete the container")
		}
	})
}

func TestRestoredProfileDoesNotEndTheBackups(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := newGroupFixture(t, fixture.Unprepared)
		profile := api.ProfilesPost{Name: "scratch"}
		profile.Config = api.ConfigMap{api.BackupsExclude: "true"}
		fixture.Must(t, c.Owner.Do(c.Context(), "POST", "/1.0/profiles", profile, nil))
		setProfiles := func(names ...string) {
			fixture.Must(t, c.Owner.Do(c.Context(), "PATCH", "/1.0/instances/c1", map[string]any{"profiles": names}, nil))
		}
		setProfiles("default", "scratch")
		c.Snapshot("c1", "excluded")
		setProfiles("default")
		fixture.Must(t, c.restore("excluded"))
		if config, _ := c.Owner.View().Expand(fixture.InstanceRow(c.Owner, "c1")); config[api.BackupsExclude] != "false" {
			t.Errorf("the configuration is %v", config)
		}
	})
}

func TestDiskThatACopyOrAnImportAddsHidesNoFiles(t *testing.T) {
	for how, create := range map[string]func(c groupFixture, disk api.ConfigMap) error{
		"copy": func(c groupFixture, disk api.ConfigMap) error {
			post := copyOf("test")
			post.Devices = map[string]api.ConfigMap{"srv": disk}
			return c.Run("POST", "", post)
		},
		"import": func(c groupFixture, disk api.ConfigMap) error {
			var archive bytes.Buffer
			fixture.Must(c.T, c.Owner.Client().ExportInstance(c.Context(), "c1", api.InstanceBackupsPost{}, &archive))
			options := client.ImportOptions{Name: "test", Devices: []string{"data,type=none", "logs,type=none"}}
			for key, value := range disk {
				options.Devices = append(options.Devices, "srv,"+key+"="+value)
			}
			op, err := c.Owner.Client().ImportInstance(c.Context(), &archive, options)
			if err == nil {
				_, err = c.Owner.Client().Wait(c.Context(), op, nil)
			}
			return err
		},
	} {
		t.Run(how, func(t *testing.T) {
			fixture.Virtual(t, func(t *testing.T) {
				c := newGroupFixture(t, fixture.Unprepared)
				dir := filepath.Join(filepath.Dir(c.files()[0]), "srv")
				fixture.Must(t, errors.Join(os.Mkdir(dir, 0o755), os.WriteFile(filepath.Join(dir, "file"), []byte("rows"), 0o600)))
				fixture.Must(t, c.Owner.Do(c.Context(), "POST", fixture.CustomVolumes, api.StorageVolumesPost{Name: "empty"}, nil))
				disk := diskOf("empty")
				disk["path"], disk["readonly"] = "/srv", "true"
				fixture.RequireMentions(t, create(c, disk), "would hide the files")
				delete(disk, "readonly")
				fixture.Must(t, create(c, disk))
				wantContent(t, c.Owner, "empty", "rows")
			})
		})
	}
}

func TestSnapshotOfACloneDoesNotAttachADetachedVolumeOfItsOriginal(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := newGroupFixture(t, fixture.Unprepared)
		c.Snapshot("c1", "attached")
		var put api.InstancePut
		fixture.Must(t, c.Owner.Do(c.Context(), "GET", "/1.0/instances/c1", nil, &put))
		delete(put.Devices, "logs")
		c.MustRun("PUT", "/c1", put)
		c.MustRun("POST", "", copyOf("clone"))
		fixture.RequireMentions(t, c.Run("PUT", "/clone", api.InstancePut{Restore: "attached"}), `another instance, whose volume "logs"`)
		c.MustRun("PUT", "/clone", api.InstancePut{Restore: "attached", DiskOnly: true})
		fixture.Must(t, c.restore("attached"))
		c.requireSource("c1", "logs", "logs")
	})
}

func TestRestoreKeepsTheExclusionOfAHostPath(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := newGroupFixture(t, fixture.Unprepared)
		disk := api.ConfigMap{"type": "disk", "source": t.TempDir(), "path": "/media"}
		c.setDevice("c1", "media", disk)
		c.Snapshot("c1", "included")
		disk[api.BackupsExclude] = "true"
		c.setDevice("c1", "media", disk)
		fixture.Must(t, c.restore("included"))
		if got := fixture.InstanceRow(c.Owner, "c1").Devices["media"]; !maps.Equal(got, disk) {
			t.Errorf("the disk is %v", got)
		}
	})
}

// refreshFrom refreshes an instance with the devices of its source.
func (c groupFixture) refreshFrom(source, name string) error {
	post := copyOf(name)
	post.Source.Source, post.Source.Refresh = source, true
	post.Devices = state.APIDevices(fixture.InstanceRow(c.Owner, source).Devices)
	return c.Run("POST", "", post)
}

// addVolume creates a volume, and attaches it as the disk of the same name.
func (c groupFixture) addVolume(instance, volume, path string) {
	fixture.Must(c.T, c.Owner.Do(c.Context(), "POST", fixture.CustomVolumes, api.StorageVolumesPost{Name: volume}, nil))
	disk := diskOf(volume)
	disk["path"] = path
	c.setDevice(instance, volume, disk)
}

func TestRefreshOverwritesNoVolumeThatOnlyHasTheNameOfACopy(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := newGroupFixture(t, fixture.Unprepared)
		c.MustRun("POST", "", copyOf("test"))
		c.addVolume("test", "test-cache", "/own")
		fixture.Must(t, os.WriteFile(volumeFile(c.Owner, "test-cache"), []byte("own"), 0o600))
		c.addVolume("c1", "cache", "/cache")
		fixture.RequireMentions(t, c.refreshFrom("c1", "test"), `"test-cache"`, "exists already")
		wantContent(t, c.Owner, "test-cache", "own")

		saved := copyOfData(false)
		saved.Name, saved.Source["name"] = "saved", "test-data"
		fixture.Must(t, c.Owner.Run(c.Context(), "POST", fixture.CustomVolumes, saved))
		var volume api.StorageVolume
		fixture.Must(t, c.Owner.Do(c.Context(), "GET", fixture.CustomVolumes+"/saved", nil, &volume))
		if origin := volume.Config["volatile.copied_from"]; origin != "" {
			t.Errorf("a copy of the volume has inherited the origin %s", origin)
		}
	})
}

func TestRefreshFindsItsVolumesAfterARenameAndInReverse(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := newGroupFixture(t, fixture.Unprepared)
		fixture.Must(t, c.power("c1", "stop"))
		c.MustRun("POST", "", copyOf("test"))
		c.MustRun("POST", "/test", api.InstancePost{Name: "stage"})
		c.write("now")
		fixture.Must(t, c.refreshFrom("c1", "stage"))
		c.requireSource("stage", "data", "test-data")
		wantContent(t, c.Owner, "test-data", "now")

		c.write("later")
		fixture.Must(t, c.refreshFrom("stage", "c1"))
		c.requireSource("c1", "data", "data")
		wantContent(t, c.Owner, "data", "now")
	})
}

func TestRefreshOverwritesNoVolumeThatHasBecomeAnArchive(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := newGroupFixture(t, fixture.Unprepared)
		c.write("then")
		c.MustRun("POST", "", copyOf("test"))
		archive := diskOf("test-data")
		archive["path"] = "/archive"
		c.setDevice("test", "data", api.ConfigMap{"type": "none"})
		c.setDevice("test", "archive", archive)
		c.write("now")
		fixture.RequireMentions(t, c.refreshFrom("c1", "test"), `"test-data"`, "exists already")
		wantContent(t, c.Owner, "test-data", "then")
	})
}

func TestRefreshRevivesNoFilesFromBeneathTheDisksOfItsSource(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := newGroupFixture(t, fixture.Unprepared)
		fixture.Must(t, c.power("c1", "stop"))
		dir := filepath.Join(filepath.Dir(c.files()[0]), "spool")
		fixture.Must(t, errors.Join(os.Mkdir(dir, 0o755), os.WriteFile(filepath.Join(dir, "file"), []byte("job"), 0o600)))
		c.MustRun("POST", "", copyOf("test"))
		c.addVolume("c1", "spool", "/spool")
		fixture.Must(t, os.Remove(volumeFile(c.Owner, "spool")))
		fixture.Must(t, c.refreshFrom("c1", "test"))
		c.requireSource("test", "spool", "test-spool")
		if _, err := os.Stat(volumeFile(c.Owner, "test-spool")); !errors.Is(err, os.ErrNotExist) {
			t.Errorf("the deleted file is back: %v", err)
		}
	})
}

func TestInterruptedRefreshWithANewVolumeCanBeRepeated(t *testing.T) {
	points := map[string]bool{instances.PointRebuilt: true, instances.PointConfigured: true}
	atEachPoint(t, points, func(c groupFixture, trap *fixture.Trap, crash, _ bool) {
		post := c.withSourceDevices("test")
		post.Devices["logs"] = api.ConfigMap{"type": "none"}
		c.MustRun("POST", "", post)
		c.interrupt(trap, crash, func() error { return c.refreshFrom("c1", "test") })
		c.write("now")
		if crash { // nothing tells its leftover from a volume that a user has filled since, so the user deletes it
			c.Eventually("the leftover is gone", func() error {
				if err := c.Owner.Do(c.Context(), "DELETE", fixture.CustomVolumes+"/test-logs", nil, nil); !errors.Is(err, api.NotFound) {
					return err
				}
				return nil
			})
		}
		c.Eventually("the refresh succeeds", func() error { return c.refreshFrom("c1", "test") })
		requireCopy(c.T, c.Owner, "default", "test", "now")

		c.setDevice("test", "logs", api.ConfigMap{"type": "none"}) // a volume that a user has detached is no leftover
		fixture.RequireMentions(c.T, c.refreshFrom("c1", "test"), `"test-logs"`, "exists already")
	})
}
