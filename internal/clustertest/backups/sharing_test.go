package backups_test

import (
	"fmt"
	"slices"
	"testing"

	"incusd/api"
	"incusd/client"
	"incusd/internal/clustertest/fixture"
)

func TestRestoreRollsBackASharedVolumeOnlyOnRequest(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := newCluster(t, 1)
		b := c.backUp("web")
		source := api.InstanceSource{Type: "copy", Source: "web", SharedDisks: []string{"data"}}
		c.must(c.first.Run(c.Context(), "POST", "/1.0/instances", api.InstancesPost{Name: "twin", Source: source}))
		c.write("web", "data", "two")

		requireReason(t, c.restore(b, api.OffsiteRestorePost{Replace: true}), api.InUse, `"twin"`, "--overwrite")
		c.requireContent("web", "data", "two two")
		c.must(c.restore(b, api.OffsiteRestorePost{Replace: true, DiskOnly: true}))
		c.requireContent("web", "data", "one two")
		c.must(c.restore(b, api.OffsiteRestorePost{Replace: true, Overwrite: b.SubjectID}))
		c.requireContent("web", "data", "one one")

		c.deleteInstance("web")
		requireReason(t, c.restore(b, api.OffsiteRestorePost{}), api.InUse, `"twin"`, "-d data,source=data")
		c.must(c.restore(b, api.OffsiteRestorePost{Devices: map[string]api.ConfigMap{"data": {"source": "data"}}}))
	})
}

func TestRestoreKeepsSafeguardsAndNamesTheDevicesThatItDetaches(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := newCluster(t, 1)
		b := c.backUp("web")
		c.set("/1.0/instances/web", api.ConfigMap{"security.protection.delete": "true", "snapshots.schedule": "@daily"})
		c.set(fixture.CustomVolumes+"/data", api.ConfigMap{"snapshots.schedule": "@weekly"})
		c.must(c.first.Do(c.Context(), "POST", fixture.CustomVolumes, api.StorageVolumesPost{Name: "later"}, nil))
		disk := api.ConfigMap{"type": "disk", "pool": "local", "source": "later", "path": "/later"}
		c.must(c.first.Do(c.Context(), "PATCH", "/1.0/instances/web", map[string]any{"devices": map[string]any{"extra": disk}}, nil))

		var warnings []string
		c.api = c.first.ClientWith(client.Options{OnWarning: func(text string) { warnings = append(warnings, text) }})
		c.must(c.restore(b, api.OffsiteRestorePost{Replace: true}))
		if !slices.Equal(warnings, []string{`the restore detaches these devices: "extra" (volume "later")`}) {
			t.Errorf("the warnings are %q", warnings)
		}
		config := fixture.InstanceRow(c.first, "web").Config
		volume := c.first.View().Volumes("local", "default", "data")[0]
		if config["security.protection.delete"] != "true" || config["snapshots.schedule"] != "@daily" || volume.Config["snapshots.schedule"] != "@weekly" {
			t.Errorf("the instance has the configuration %v, and its volume %v", config, volume.Config)
		}
	})
}

func TestRestoreOfAFormerCopyIsRefusedWithTheChoices(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := newCluster(t, 1)
		source := api.InstanceSource{Type: "copy", Source: "web", SharedDisks: []string{"data"}}
		c.must(c.first.Run(c.Context(), "POST", "/1.0/instances", api.InstancesPost{Name: "twin", Source: source}))
		b := c.backUp("twin")
		c.must(c.first.Do(c.Context(), "POST", fixture.CustomVolumes, api.StorageVolumesPost{Name: "own"}, nil))
		disk := api.ConfigMap{"type": "disk", "pool": "local", "source": "own", "path": "/data"}
		c.must(c.first.Do(c.Context(), "PATCH", "/1.0/instances/twin", map[string]any{"devices": map[string]any{"data": disk}}, nil))

		var warnings []string
		c.api = c.first.ClientWith(client.Options{OnWarning: func(text string) { warnings = append(warnings, text) }})
		command := "--volume local/data " + b.ID[:8] + " --as NAME"
		c.write("twin", "own", "two")
		for _, post := range []api.OffsiteRestorePost{{Replace: true}, {Replace: true, Overwrite: b.SubjectID}} {
			requireReason(t, c.restore(b, post), api.InUse, "belongs to another instance", "--diskonly", command)
			c.requireContent("twin", "own", "two two")
		}
		c.must(c.restore(b, api.OffsiteRestorePost{Replace: true, DiskOnly: true}))
		c.requireContent("twin", "own", "one two")
		fixture.RequireMentions(t, fmt.Errorf("%q", warnings), "is not restored", command)
	})
}
