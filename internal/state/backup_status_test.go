package state

import (
	"testing"
)

func TestManualBackupIsRecordedFromTheUpgradeOn(t *testing.T) {
	w := withInstance(clusterAtVersion(t, 4))
	w.must(KindBackupRepositoryCreate, BackupRepositoryCreate{ID: "r1", Name: "offsite"})
	ref := BackupRepositoryRef{"offsite", "r1"}
	record := func(snapshot string) {
		w.must(KindBackupRecord, BackupRecord{BackupRepositoryRef: ref, Subject: "i1", Member: "id1", Attempt: BackupOutcome{Snapshot: snapshot}})
	}
	correction := func(expect, snapshot string) BackupCorrect {
		return BackupCorrect{ref, []BackupCorrection{{Subject: "i1", Expect: expect, Latest: BackupOutcome{Snapshot: snapshot}}}}
	}
	requireLatest := func(want string) {
		t.Helper()
		if status, _ := w.s.View().BackupStatus("i1"); status.In("offsite").Snapshot != want || (status == nil) != (want == "") {
			t.Fatalf("the status is %+v, want the backup %q", status, want)
		}
	}
	record("old")
	requireLatest("")

	w.must(KindClusterUpgrade, ClusterUpgrade{Version: CommandVersion, Members: []string{"id1"}})
	w.must(KindBackupCorrect, correction("", "old"))
	requireLatest("old")
	record("new")
	w.must(KindBackupCorrect, correction("old", "")) // from a list that is older than the new backup
	requireLatest("new")
	w.must(KindBackupCorrect, correction("new", ""))
	requireLatest("")
}

func TestScheduledBackupsOfATenantEvictNoEntryOfAnAdministrator(t *testing.T) {
	w := newCluster(t)
	w.must(KindProjectCreate, ProjectCreate{Project: Project{Name: "red", Config: map[string]string{"restricted": "true", ProjectFeatureProfiles: "true"}}})
	_, err := w.s.View().simulate(func(tx *transaction) error {
		for _, p := range []Subject{{ID: "a", Project: "red"}, {ID: "a", Project: "red"}, {ID: "b", Project: "default"}} {
			tx.auditScheduledBackup(p, "offsite", "snapshot")
		}
		for part, want := range map[*auditPart]string{restrictedAudit: "red", mainAudit: "default"} {
			if page := tx.logs.audit[part.index].newest; page == nil || len(page.Entries) != 1 || page.Entries[0].Project != want {
				t.Errorf("the table %s has %+v", part.name, page)
			}
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
}
