package state

import (
	"fmt"
	"strings"
	"testing"
)

func TestRestrictedProjectKeepsButCannotAddNICsOnAForeignNetwork(t *testing.T) {
	const refusal = "belongs to other projects"
	w := withBridge(t, IsolatedKey+"=true")
	w.restrictedProject("red", "restricted.devices.nic=allow")
	w.restrictedProject("green")
	inRed := func(n int) InstanceCreate {
		b := onBridge(n, "id1")
		b.Instance.Project, b.Instance.Profiles = "red", nil
		return b
	}
	w.must(KindInstanceCreate, inRed(1)) // the network has not been given to anyone
	w.must(KindInstanceSettle, InstanceSettle{ID: "i1"})
	w.must(KindProfileCreate, profileWithNIC("red", "old"))
	w.restrictedProject("blue", restrictedNetworks+"=br0")
	w.must(KindProfileCreate, profileWithNIC("blue", "p"))
	w.must(KindProfileCreate, profileWithNIC("default", "p"))

	w.rejectedWith(refusal, KindInstanceCreate, inRed(2))
	byProfile := inRed(2)
	byProfile.Instance.Profiles = []string{"old"}
	delete(byProfile.Instance.Devices, "eth0")
	w.rejectedWith(refusal, KindInstanceCreate, byProfile)
	for _, settings := range []string{"", "network= nictype=bridged parent=br0", "network= nictype=macvlan parent=br0"} {
		w.rejectedWith(refusal, KindProfileCreate, profileWithNIC("red", "p", strings.Fields(settings)...))
	}
	hotPlugged := w.instance("i1").Clone()
	hotPlugged.Devices["eth1"] = nicOf()
	if err := w.s.View().PermitInstance(w.instance("i1"), hotPlugged); !strings.Contains(fmt.Sprint(err), refusal) {
		t.Errorf("the check before a hot-plug gives %v", err)
	}
	w.rejectedWith(refusal, KindInstanceUpdate, w.editDevices("i1", func(d map[string]map[string]string) { d["eth1"] = nicOf() }))
	w.made("p1", "id1", 1)
	w.made("p1", "id2", 1)
	toGreen := w.moveOfInstance("id2")
	toGreen.Instance.Project = "green"
	if _, _, err := w.s.View().TryMove(toGreen); !strings.Contains(fmt.Sprint(err), refusal) {
		t.Errorf("a move to another project gives %v", err)
	}

	w.must(KindInstanceUpdate, w.editDevices("i1", func(d map[string]map[string]string) { d["eth0"]["mtu"] = "1400" }))
	if _, _, err := w.s.View().TryMove(w.moveOfInstance("id2")); err != nil {
		t.Errorf("a move to another member gives %v", err)
	}
	restored := inRed(2)
	restored.Attached = []string{"br0"}
	w.must(KindInstanceCreate, restored)
	if got := fmt.Sprint(w.s.View().ForeignAttachments("red")); got != "map[br0:[instance c1 instance c2 profile old]]" {
		t.Errorf("the attachments are %s", got)
	}

	w.must(KindProjectUpdate, w.projectUpdate("red", restrictedNetworks+"=br0"))
	w.must(KindInstanceCreate, inRed(3))
}

func TestForeignNetworkIsRefusedOnlyAfterTheUpgrade(t *testing.T) {
	w := clusterAtVersion(t, 4)
	w.must(KindEntityCreate, EntityCreate{
		ID: "br0", Kind: EntityNetwork, Project: "default", Name: "br0", Type: "bridge", MemberID: "id1",
		Config: map[string]string{IsolatedKey: "true"},
	})
	w.restrictedProject("red")
	w.restrictedProject("blue", restrictedNetworks+"=br0")
	w.must(KindProfileCreate, profileWithNIC("red", "old"))
	w.must(KindClusterUpgrade, ClusterUpgrade{Version: CommandVersion, Members: []string{"id1"}})
	w.rejectedWith("belongs to other projects", KindProfileCreate, profileWithNIC("red", "new"))
}
