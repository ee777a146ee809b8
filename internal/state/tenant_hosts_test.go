package state

import "testing"

func TestFormat6KeepsTheHostsNamesOnExistingNetworks(t *testing.T) {
	w := clusterAtVersion(t, 5)
	w.createNetwork("shared", "bridge")
	w.createNetwork("private", "bridge")
	w.createNetwork("without", "bridge", includeHostsKey+"=false")
	w.createNetwork("lan", "macvlan")
	w.restrictedProject("red", restrictedNetworks+"=shared,without,lan")
	requireTenantNetworks := func(want int) {
		t.Helper()
		if got := w.s.View().TenantNetworks(); len(got) != want {
			t.Errorf("in format %d, these networks omit the host's names: %v", w.s.View().CommandVersion(), got)
		}
	}
	requireTenantNetworks(0)

	w.must(KindClusterUpgrade, ClusterUpgrade{Version: 6, Members: []string{"id1"}})
	requireTenantNetworks(0)
	want := map[string]string{"shared": "true", "without": "false"}
	for _, e := range w.s.View().Entities(EntityNetwork) {
		if got := e.Config[includeHostsKey]; got != want[e.Name] {
			t.Errorf("%s has %s=%q, want %q", e.Name, includeHostsKey, got, want[e.Name])
		}
	}

	if got := w.s.View().BridgesWithHostNames(); len(got) != 1 || got[0] != "shared" {
		t.Errorf("these networks serve the host's names to tenants: %v", got)
	}

	w.restrictedProject("closed")
	requireTenantNetworks(0)
	w.restrictedProject("new", restrictedNetworks+"=private")
	requireTenantNetworks(1)

	w.createNetwork("unused", "bridge")
	requireTenantNetworks(1)
	client := certBody("aa")
	client.Certificate.Restricted, client.Certificate.Projects = true, []string{"default"}
	w.must(KindCertificateAdd, client)
	requireTenantNetworks(2)
}
