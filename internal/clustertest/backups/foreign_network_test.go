package backups_test

import (
	"testing"

	"incusd/api"
	"incusd/client"
	"incusd/internal/clustertest/fixture"
)

func TestRestoreKeepsAnAttachmentToAForeignNetwork(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := newCluster(t, 1)
		red := c.addTenant("red", api.ConfigMap{"restricted.backups": "allow"})
		isolated := api.NetworkPut{Config: api.ConfigMap{"security.isolated": "true"}}
		c.must(c.api.CreateNetwork(c.Context(), api.NetworksPost{Name: "bluenet", NetworkPut: isolated}))
		devices := map[string]api.ConfigMap{"eth0": {"type": "nic", "network": "bluenet"}}
		c.must(c.first.Do(c.Context(), "PATCH", "/1.0/instances/web?project=red", map[string]any{"devices": devices}, nil))
		c.must(red.CreateProfile(c.Context(), api.ProfilesPost{Name: "attached", ProfilePut: api.ProfilePut{Devices: devices}}))
		c.must(c.tryBackUp(red, "web"))
		c.addTenant("blue", api.ConfigMap{"restricted.networks.access": "bluenet"})
		restore := func(by *client.Client, post api.OffsiteRestorePost) error {
			return c.await(by)(by.RestoreOffsiteBackup(c.Context(), "offsite", c.backups(red, "web")[0].ID, post))
		}

		c.must(restore(red, api.OffsiteRestorePost{Replace: true}))
		requireReason(t, restore(red, api.OffsiteRestorePost{Copy: true, Name: "copy"}), api.ProjectRestricted, "bluenet")
		c.deleteTenantsInstance("red")
		c.must(restore(red, api.OffsiteRestorePost{}))

		// Once the project has left the network, only an administrator can bring it back there.
		c.deleteTenantsInstance("red")
		c.must(red.DeleteProfile(c.Context(), "attached"))
		requireReason(t, restore(red, api.OffsiteRestorePost{}), api.NotFound, "bluenet")
		c.must(restore(c.api.WithProject("red"), api.OffsiteRestorePost{}))
	})
}
