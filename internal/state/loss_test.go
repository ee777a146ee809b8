package state

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"incusd/api"
)

func (w *world) requireLost(want string) {
	w.t.Helper()
	var got []string
	for _, l := range w.s.View().Losses() {
		if !l.Settled {
			got = append(got, l.ID+"@"+l.MemberName)
		}
	}
	if strings.Join(got, " ") != want {
		w.t.Fatalf("these are lost: %q, want %q", got, want)
	}
}

func TestLossLastsUntilItsRestoreIsCompleteAndSurvivesAnotherLoss(t *testing.T) {
	w := restoredWithVolumes(t)
	w.requireLost("")
	w.remove("id2", true)
	w.requireLost("v-id2@node2 i2@node2 i3@node2 i4@node2")
	if l, _ := w.s.View().Loss("i2"); !l.Instance.Running || !slices.Equal(l.Instance.Volumes, []string{"v-id2"}) {
		t.Errorf("the loss is %+v", l.Instance)
	}

	w.must(KindInstanceCreate, onBridge(5, "idR"))
	w.must(KindInstanceCreate, onBridge(6, "idR"))
	aheadOfTheClock := start.AddDate(1, 0, 0)
	w.must(KindLineageAdd, LineageAdd{Subject: "i5", Origin: "i4", BackupTime: aheadOfTheClock})
	w.refused(api.Conflict, KindLineageAdd, LineageAdd{Subject: "i6", Origin: "i4"})
	w.refused(api.Conflict, KindLineageAdd, LineageAdd{Subject: "i6", Origin: "i1"})
	w.requireLost("v-id2@node2 i2@node2 i3@node2 i4@node2")
	w.must(KindInstanceSettle, InstanceSettle{ID: "i5"})
	w.requireLost("v-id2@node2 i2@node2 i3@node2")
	if p, _ := w.s.View().FindByOrigin("default", "i4"); p.ID != "i5" {
		t.Errorf("i4 is continued by %q", p.ID)
	}
	if p, ok := w.s.View().FindByOrigin("other", "i4"); ok {
		t.Errorf("another project finds %q", p.ID)
	}

	w.refused(api.Conflict, KindLossDismiss, LossDismiss{ID: "i5"})
	w.must(KindLossDismiss, LossDismiss{ID: "i3"})
	w.must(KindLossDismiss, LossDismiss{ID: "i3"})
	w.requireLost("v-id2@node2 i2@node2")

	again := restoreBody("node9")
	again.ClusterID, again.Member.ID, again.Member.Fingerprint = "c3", "idS", "fpS"
	w.must(KindClusterRestore, again)
	w.remove("idR", true)
	if l, ok := w.s.View().Loss("i4"); !ok || l.ID != "i5" || !l.RestoredAt["i4"].Equal(aheadOfTheClock) || w.s.View().Origins("i5") != nil {
		t.Errorf("the loss of the restored instance is %+v", l)
	}
}

func TestLossesAreRecordedFromCommandVersion5On(t *testing.T) {
	w := clusterAtVersion(t, int(featureLostData)-1)
	w.join("id2", "node2", "fp2")
	w.join("id3", "node3", "fp3")
	tombstone := func(id string) *Removed {
		w.remove(id, true)
		w.must(KindMemberLeave, MemberLeave{ID: id})
		r, _ := w.s.View().Removed(id)
		return r
	}
	if tombstone("id2").Accounted {
		t.Error("a member of release 0.4.0 would have to read the new field")
	}
	w.must(KindClusterUpgrade, ClusterUpgrade{Version: CommandVersion, Members: []string{"id1", "id3"}})
	if !tombstone("id3").Accounted {
		t.Error("the removal after the upgrade is not accounted for")
	}
}

func TestSettledLossesAreEvictedFirstAndLossesFollowTheirProject(t *testing.T) {
	after, err := newCluster(t).s.View().simulate(func(tx *transaction) error {
		tx.addLoss(&Loss{ID: "renamed", Project: "red"})
		tx.addLoss(&Loss{ID: "deleted", Project: "blue"})
		tx.moveLosses("red", "green")
		tx.moveLosses("blue", "")
		for n := range MaxLosses {
			tx.settleLoss(fmt.Sprint(n))
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	_, isStillLost := after.Loss("deleted")
	if l, ok := after.Loss("renamed"); !ok || l.Project != "green" || isStillLost || len(after.Losses()) != MaxLosses {
		t.Errorf("%+v among %d losses; that of the deleted project stays: %t", l, len(after.Losses()), isStillLost)
	}
}

func TestAwaitedMemberIsForgottenWithItsLastRecordIfItsNameIsReused(t *testing.T) {
	w := restoredWithVolumes(t)
	w.issue("again", "node2")
	w.claim("again", "node2", "fpN")
	w.admit("idN", "node2", "fpN")
	w.must(KindMemberActivate, MemberActivate{ID: "idN"})
	w.must(KindDataClaim, DataClaim{ID: "i2", MemberID: "idR", Root: "new"})
	if len(w.s.View().AwaitedMembers()) == 0 || w.s.View().AwaitedMembers()[0].ID != "id2" {
		t.Fatal("the member with a record is not awaited")
	}
	w.must(KindDataClaim, DataClaim{ID: "i4", MemberID: "idR", Root: "newer"})
	if r, _ := w.s.View().Removed("id2"); r.Awaited != nil {
		t.Error("the member is still awaited")
	}
	w.requireLost("")
	w.requireForwards("192.0.2.1@idR 192.0.2.2@idR")
}

func TestVolumeWithoutDataCanOnlyGrow(t *testing.T) {
	w := restoredWithVolumes(t)
	w.reportData(DataFinding{ID: "v-id1", Missing: true})
	for _, id := range []string{"v-id1", "v-id2"} { // one is marked, and the other's member has not returned
		before, _ := w.s.View().Entity(id)
		for _, config := range []map[string]string{{"size": "1MiB"}, {"size": "1GiB", "block.filesystem": "xfs"}} {
			w.refused(api.Conflict, KindEntityUpdate, EntityUpdate{ID: id, Expect: before.Hash(), Config: config})
		}
		w.must(KindEntityUpdate, EntityUpdate{ID: id, Expect: before.Hash(), Config: map[string]string{"size": "1GiB"}})
		if e, _ := w.s.View().Entity(id); e.Config["size"] != "1GiB" || e.Revision != before.Revision || !w.s.View().LacksData(id) {
			t.Errorf("the volume is %+v", e)
		}
	}
}

func TestProjectThatIsDeletedAfterARestoreIsSettled(t *testing.T) {
	w := newCluster(t)
	w.must(KindProjectCreate, ProjectCreate{Project: Project{Name: "red"}})
	w.must(KindBackupTag, BackupTag{Project: "red", Tag: "tag"})
	body := restoreBody("node1")
	body.BackupTime = start
	w.must(KindClusterRestore, body)
	w.must(KindProjectDelete, ProjectDelete{Name: "red"})
	if all := w.s.View().Losses(); len(all) != 1 || all[0].ID != "tag" || !all[0].Settled {
		t.Errorf("the losses are %+v", all)
	}
}
