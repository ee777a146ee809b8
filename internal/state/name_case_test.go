package state

import (
	"testing"
	"time"

	"incusd/api"
)

func TestNameMayNotDifferFromAnotherOnlyInCase(t *testing.T) {
	w := newCluster(t)
	w.join("id2", "node2", "fp2")
	w.issue("t3", "node3")
	for _, name := range []string{"Node1", "NODE3"} {
		w.refused(api.NameTaken, KindTokenIssue, w.tokenBody("t", name))
		w.refused(api.NameTaken, KindMemberRename, MemberRename{ID: "id2", Expect: "node2", Name: name})
	}
	returning := w.tokenBody("t", "Node1")
	returning.Token.Returns = true
	w.refused(api.NameTaken, KindTokenIssue, returning)

	w.must(KindMemberRename, MemberRename{ID: "id2", Expect: "node2", Name: "Node2"})
	w.now = w.now.Add(4 * time.Hour)
	w.issue("t4", "Node3") // the token for node3 has expired
}

func TestNamesOfAnOlderClusterMayDifferOnlyInCase(t *testing.T) {
	w := clusterAtVersion(t, int(featureNameCase)-1)
	w.join("id2", "Node1", "fp2")
	w.join("id3", "node3", "fp3")
	w.issue("late", "NODE1")
	w.must(KindClusterUpgrade, ClusterUpgrade{Version: CommandVersion, Members: []string{"id1", "id2", "id3"}})

	w.claim("late", "NODE1", "fp4")
	w.refused(api.NameTaken, KindMemberAdmit, admitBody("id4", "NODE1", "fp4"))

	w.must(KindMemberLiveness, MemberLiveness{Changes: []LivenessChange{{ID: "id2", Offline: true, Since: w.now, Reason: "no answer"}}})
	replacement := w.tokenBody("again", "Node1")
	replacement.Token.Replaces = "id2"
	w.must(KindTokenIssue, replacement)
	w.claim("again", "Node1", "fp5")
	w.admit("id5", "Node1", "fp5")
	w.must(KindMemberActivate, MemberActivate{ID: "id5"})
	w.must(KindMemberRename, MemberRename{ID: "id5", Expect: "Node1", Name: "node2"})
}
