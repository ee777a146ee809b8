package replicas_test

import (
	"testing"
	"time"

	"incusd/api"
	"incusd/internal/clustertest/fixture"
	hostnetwork "incusd/internal/host/network"
)

func TestFailoverKeepsAnAttachmentToAForeignNetwork(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := newFailoverCluster(t, 1)
		post := func(path string, body any) { fixture.Must(t, c.owner.Do(c.Context(), "POST", path, body, nil)) }
		fixture.Must(t, fixture.SetConfig(c.owner, "cluster.mesh", "false"))
		network := api.ConfigMap{"bridge.mode": "overlay", "security.isolated": "true", "ipv4.address": "10.7.0.1/24", "ipv6.address": "none"}
		post("/1.0/networks", api.NetworksPost{Name: "bluenet", NetworkPut: api.NetworkPut{Config: network}})
		red := api.ConfigMap{"restricted": "true", "restricted.cluster.target": "allow"}
		post("/1.0/projects", api.ProjectsPost{Name: "red", ProjectPut: api.ProjectPut{Config: red}})
		web := protected("web")
		web.Devices["eth0"] = api.ConfigMap{"type": "nic", "network": "bluenet"}
		fixture.Must(t, c.owner.Run(c.Context(), "POST", "/1.0/instances?target=m2&project=red", web))
		blue := api.ConfigMap{"restricted": "true", "restricted.networks.access": "bluenet"}
		post("/1.0/projects", api.ProjectsPost{Name: "blue", ProjectPut: api.ProjectPut{Config: blue}})
		row, _ := c.owner.View().InstanceNamed("red", "web")
		c.within(3*time.Minute, "web is protected", func() bool { return c.replication(row.ID).Protection.Armed })

		c.owner.PowerCut()
		c.within(time.Minute, "the holder runs web", func() bool { return c.status(c.holder, row.ID) == api.Running })
		if got := c.holder.View().ForeignAttachments("red"); len(got["bluenet"]) != 1 {
			t.Errorf("the attachments are %v", got)
		}
		desired := c.holder.Hardware.ACLs.Desired()
		nic := desired.Networks["bluenet"].NICs[hostnetwork.NICKey{Container: row.ID, Device: "eth0"}]
		if nic.Policy.Project != "red" || len(desired.MemberRules) == 0 {
			t.Errorf("the holder does not confine the NIC: %+v", desired)
		}
	})
}
