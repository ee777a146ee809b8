package state

import (
	"strings"
	"testing"
)

func (w *world) createNetwork(name, kind string, settings ...string) {
	w.t.Helper()
	w.must(KindEntityCreate, EntityCreate{
		ID: "net-" + name, Kind: EntityNetwork, Project: "default", Name: name, Type: kind, Config: withSettings(nil, settings), AllMembers: true,
	})
}

func (w *world) confinedTo(project string) string {
	w.t.Helper()
	policy, err := w.s.View().ACLPolicyOf(project, nicOf())
	if err != nil {
		w.t.Fatal(err)
	}
	return policy.Project
}

func TestRestrictedProjectHasOnlyConfinedNICsUnlessAKeyAllowsOthers(t *testing.T) {
	w := newCluster(t)
	w.createNetwork("br0", "bridge", "ipv4.address=10.0.0.1/24")
	w.createNetwork("lan", "macvlan")
	w.restrictedProject("red")
	w.restrictedProject("named", restrictedNetworks+"=br0,lan")
	w.restrictedProject("raw", "restricted.devices.nic=allow")
	for project, want := range map[string]string{"red": "red", "raw": "raw", "named": "", "default": ""} {
		if got := w.confinedTo(project); got != want {
			t.Errorf("a NIC of %s is confined to %q, want %q", project, got, want)
		}
		if got := w.s.View().HasAddressFilters(project, nicOf()); got != (project != "default") {
			t.Errorf("a NIC of %s has filters: %v", project, got)
		}
	}
	w.rejectedWith("cannot be closed", KindProfileCreate, profileWithNIC("red", "p", "network=lan"))
	w.rejectedWith("only on an overlay", KindProfileCreate, profileWithNIC("red", "p", "ipv4.address=10.0.0.9"))
	w.rejectedWith("Disabling", KindProfileCreate, profileWithNIC("red", "p", "security.ipv4_filtering=false"))
	w.must(KindProfileCreate, profileWithNIC("red", "p"))

	w.must(KindProfileCreate, profileWithNIC("named", "p", "network=lan"))
	w.rejectedWith("cannot be closed", KindProjectUpdate, w.projectUpdate("named", restrictedNetworks+"="))
	for name, settings := range map[string]string{"a": "network=lan", "b": "network= nictype=p2p", "c": "network= nictype=bridged parent=br0"} {
		w.must(KindProfileCreate, profileWithNIC("raw", name, strings.Fields(settings)...))
	}
	if w.s.View().HasAddressFilters("raw", nicOf("network=lan")) {
		t.Error("a macvlan NIC has filters, with which it cannot start")
	}
}

func TestFormat6KeepsTheNetworkAccessOfExistingProjects(t *testing.T) {
	for name, raise := range map[string]func(w *world){
		"an upgrade": func(w *world) { w.must(KindClusterUpgrade, ClusterUpgrade{Version: 6, Members: []string{"id1"}}) },
		"a restore": func(w *world) {
			b := restoreBody("node1")
			b.Member.CommandVersion = 6
			w.must(KindClusterRestore, b)
		},
	} {
		t.Run(name, func(t *testing.T) {
			w := clusterAtVersion(t, 5)
			w.createNetwork("br0", "bridge", "ipv4.address=10.0.0.1/24")
			w.createNetwork("lan", "macvlan")
			w.createNetwork("free", "bridge", IsolatedKey+"=true")
			w.createNetwork("teamnet", "bridge", IsolatedKey+"=true")
			w.restrictedProject("red")
			w.restrictedProject("raw", "restricted.devices.nic=allow")
			w.restrictedProject("offline", "restricted.devices.nic=block")
			w.must(KindProfileCreate, profileWithNIC("raw", "guest", "network=teamnet"))
			w.must(KindEntityCreate, EntityCreate{ID: "p1", Kind: EntityPool, Name: "local", Type: "dir", AllMembers: true})
			w.restrictedProject("guest")
			guest := onBridge(1, "id1")
			guest.Instance.Project, guest.Instance.Profiles, guest.Instance.Devices["eth0"] = "guest", nil, nicOf("network=teamnet")
			w.must(KindInstanceCreate, guest)
			w.must(KindInstanceSettle, InstanceSettle{ID: "i1"})
			w.restrictedProject("team", restrictedNetworks+"=teamnet", FilteringKey+"=true")
			w.must(KindProjectCreate, ProjectCreate{Project{Name: "plain"}})
			w.must(KindProfileCreate, profileWithNIC("red", "static", "ipv4.address=10.0.0.9"))
			w.must(KindProfileCreate, profileWithNIC("raw", "host", "network=", "nictype=macvlan", "parent=eth7"))
			requireOpen := func() {
				t.Helper()
				if w.confinedTo("red") != "" || w.s.View().FiltersAddresses("red") {
					t.Errorf("the project is closed in format %d", w.s.View().CommandVersion())
				}
			}
			requireOpen()
			raise(w)
			requireOpen()
			for project, want := range map[string]string{
				"red": "br0,free,lan false", "raw": "br0,eth7,free,lan false", "guest": "br0,free,lan,teamnet false",
				"offline": " false", "team": "teamnet true", "plain": " ",
			} {
				p, _ := w.s.View().Project(project)
				if got := p.Config[restrictedNetworks] + " " + p.Config[FilteringKey]; got != want {
					t.Errorf("%s has the keys %q, want %q", project, got, want)
				}
			}
			w.must(KindProfileCreate, profileWithNIC("red", "again", "ipv4.address=10.0.0.10"))
			w.restrictedProject("new")
			if w.confinedTo("new") != "new" {
				t.Error("a new project is open")
			}
		})
	}
}
