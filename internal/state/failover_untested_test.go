package state

import "testing"

func TestUpgradeTakesTheKeysOfARunningContainerAsTested(t *testing.T) {
	w := clusterAtVersion(t, 5)
	w.must(KindEntityCreate, EntityCreate{ID: "p1", Kind: EntityPool, Name: "local", Type: "dir", MemberID: "id1"})
	w.must(KindInstanceCreate, container("i1", "c1"))
	w.must(KindInstanceSettle, InstanceSettle{ID: "i1"})
	deny := func(call string) {
		update := w.editDevices("i1", func(map[string]map[string]string) {})
		update.Config = map[string]string{"security.syscalls.deny": call}
		w.must(KindInstanceUpdate, update)
	}
	requireUntested := func(when string, want bool) {
		t.Helper()
		if got := w.s.View().hasUntestedKeys(w.instance("i1")); got != want {
			t.Errorf("%s, it has untested keys: %t", when, got)
		}
	}
	deny("mount")
	w.must(KindInstancePower, InstancePower{ID: "i1", Running: true, Event: "started"})
	if hash := w.instance("i1").TestedKeys; hash != "" {
		t.Errorf("format 5 has stored %q", hash)
	}
	requireUntested("in format 5", false)

	w.must(KindClusterUpgrade, ClusterUpgrade{Version: 6, Members: []string{"id1"}})
	requireUntested("after the upgrade", false)
	deny("mkdir")
	requireUntested("after a change", true)
	w.must(KindInstancePower, InstancePower{ID: "i1", Running: true, Event: "resumed"})
	requireUntested("after a pause", true)
}
