package state

import (
	"bytes"
	"testing"

	"incusd/api"
)

func TestUpgradeEvictsTheTextsOnWhichMembersMayDiffer(t *testing.T) {
	var snapshots [][]byte
	for _, text := range []string{"as released", "as this build words it"} {
		w := clusterAtVersion(t, 3)
		w.refused(api.NotFound, KindGroupDelete, GroupDelete{Name: "missing"})
		retained := w.s.View().logs.requests.all
		retained[len(retained)-1].Result.Err.Message = text
		w.must(KindConfigSet, ConfigSet{Set: map[string]string{"user.a": "1"}})
		if digest, _ := w.s.View().Digest(func() error { return nil }); digest["request"] != "" {
			t.Error("the requests are compared while their texts may differ")
		}
		w.must(KindClusterUpgrade, ClusterUpgrade{Version: CommandVersion, Members: []string{"id1"}})
		if n := len(w.s.View().logs.requests.all); n != 2 {
			t.Errorf("%d requests are retained, want the two after the rejection", n)
		}
		snapshots = append(snapshots, persist(t, w.s.View()))
	}
	if !bytes.Equal(snapshots[0], snapshots[1]) {
		t.Errorf("the snapshots differ:\n%s\n%s", snapshots[0], snapshots[1])
	}
}
