package state

import (
	"fmt"
	"testing"
	"time"
)

func TestExistingRepositoryKeepsItsScopeUntilItIsMadeTheDefault(t *testing.T) {
	w := withInstance(clusterAtVersion(t, 5))
	w.must(KindBackupRepositoryCreate, BackupRepositoryCreate{ID: "r1", Name: "offsite"})
	w.must(KindClusterUpgrade, ClusterUpgrade{Version: CommandVersion, Members: []string{"id1"}})
	w.must(KindBackupRepositoryCreate, BackupRepositoryCreate{ID: "r2", Name: "second"})
	if status, ok := w.s.View().BackupStatus("i1"); ok {
		t.Fatalf("the upgrade has scheduled %+v", status)
	}
	w.must(KindBackupRepositoryDefault, BackupRepositoryRef{"offsite", "r1"})
	if status, ok := w.s.View().BackupStatus("i1"); !ok || status.Repository != "offsite" || !status.IsDefault || !status.IsDue {
		t.Fatalf("the status is %+v", status)
	}
}

func TestBackupOfAFormerOwnerDoesNotReplaceALaterOne(t *testing.T) {
	w := withInstance(newCluster(t))
	w.must(KindBackupRepositoryCreate, BackupRepositoryCreate{ID: "r1", Name: "offsite"})
	for _, step := range []struct {
		member  string
		attempt BackupOutcome
		want    string
	}{
		{"id1", BackupOutcome{Snapshot: "own", Time: start}, "own"},
		{"former", BackupOutcome{Snapshot: "earlier", Time: start.Add(-time.Hour)}, "own"},
		{"former", BackupOutcome{Failure: "moved"}, "own"},
		{"former", BackupOutcome{Snapshot: "later", Time: start.Add(time.Hour)}, "later"},
	} {
		ref := BackupRepositoryRef{"offsite", "r1"}
		w.must(KindBackupRecord, BackupRecord{BackupRepositoryRef: ref, Subject: "i1", Member: step.member, Attempt: step.attempt})
		if status, _ := w.s.View().BackupStatus("i1"); status.Snapshot != step.want || status.Failure != "" {
			t.Fatalf("after %+v the status is %+v", step.attempt, status)
		}
	}
	if n := w.s.View().counts.recordedBackups; n != 3 {
		t.Errorf("the inventory has %d backups", n)
	}
}

func TestFullInventoryEvictsFromTheLongestSeries(t *testing.T) {
	w := newCluster(t)
	r := &BackupRepository{ID: "r1"}
	many := make([]RecordedBackup, maxRecordedPerSubject+1)
	for n := range many {
		many[n] = RecordedBackup{ID: fmt.Sprint(n), Time: int64(n)}
	}
	view, err := w.s.View().simulate(func(tx *transaction) error {
		tx.changeBackupSeries(r, BackupSeriesChange{Subject: "a", Add: many[:3]})
		for n := range MaxRecordedBackups / maxRecordedPerSubject {
			tx.changeBackupSeries(r, BackupSeriesChange{Subject: fmt.Sprint("b", n), Add: many})
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	all := view.BackupInventory(r)
	if n := view.counts.recordedBackups; n != MaxRecordedBackups || len(all[0].Backups) != 3 || all[1].Backups[0].ID != "1" {
		t.Errorf("the inventory has %d backups, and %d of the short series", n, len(all[0].Backups))
	}
}

func TestInitialInventoryHasNoEffectAfterAnInspection(t *testing.T) {
	w := newCluster(t)
	w.must(KindBackupRepositoryCreate, BackupRepositoryCreate{ID: "r1", Name: "offsite"})
	ref := BackupRepositoryRef{"offsite", "r1"}
	w.must(KindBackupInventory, BackupInventoryUpdate{BackupRepositoryRef: ref})
	stale := []BackupSeriesChange{{Add: []RecordedBackup{{ID: "deleted"}}}}
	w.must(KindBackupInventory, BackupInventoryUpdate{BackupRepositoryRef: ref, Changes: stale, Initial: true})
	if n := w.s.View().counts.recordedBackups; n != 0 {
		t.Errorf("the inventory has %d backups", n)
	}
}
