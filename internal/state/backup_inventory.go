package state

import (
	"cmp"
	"fmt"
	"slices"

	"incusd/internal/base/collect"
)

// The inventory has the backups that each repository should contain, so that a verification notices those that have vanished. A backup
// enters it after its upload, and leaves it before its deletion. A crash between the steps therefore leaves a backup that is not
// recorded, which the next inspection adds, and never a record without a backup.

// These bound the inventory. Beyond them, the subject with the most backups loses the record of its oldest.
const (
	MaxRecordedBackups    = 200_000
	maxRecordedPerSubject = 10_000
)

// A RecordedBackup is one backup in the inventory.
type RecordedBackup struct {
	// ID is the result of ShortBackupID.
	ID string `json:"id"`
	// Time is in seconds since 1970.
	Time int64 `json:"time"`
}

// ShortBackupID returns the part of restic's ID that the inventory has.
func ShortBackupID(id string) string { return id[:min(len(id), 16)] }

// A BackupSeries has the recorded backups of one subject in one repository. It outlives its subject, as the backups do.
type BackupSeries struct {
	// Repository is the ID of the repository.
	Repository string `json:"repository"`
	// Subject is the ID of an instance or custom volume, the fingerprint of an image, or empty for the cluster state.
	Subject string `json:"subject,omitempty"`
	// Label names the subject in messages; see BackupLabel.
	Label string `json:"label"`
	// Backups has the oldest first.
	Backups []RecordedBackup `json:"backups"`
}

func seriesKey(repository, subject string) string { return repository + separator + subject }

var backupSeriesTable = &table[BackupSeries]{
	name:  "backup-series",
	topic: topicOther,
	indexes: []index[BackupSeries]{
		{name: primary, key: func(s *BackupSeries) string { return seriesKey(s.Repository, s.Subject) }},
		{name: "length", key: func(s *BackupSeries) string {
			return ordered(uint64(len(s.Backups))) + seriesKey(s.Repository, s.Subject)
		}},
	},
	count: func(c *counts, s *BackupSeries, n int) { c.recordedBackups += n * len(s.Backups) },
}

// BackupInventory returns the recorded backups of a repository.
func (v *View) BackupInventory(r *BackupRepository) []*BackupSeries {
	return backupSeriesTable.withPrefix(v.txn, primary, seriesKey(r.ID, ""))
}

// HasRecordedBackup reports whether the inventory of a repository has a backup of a subject.
func (v *View) HasRecordedBackup(r *BackupRepository, subject string) bool {
	_, ok := backupSeriesTable.get(v.txn, primary, seriesKey(r.ID, subject))
	return ok
}

// BackupLabel names the subject of a BackupSeries; "" if that is an instance or volume which no longer exists.
func (v *View) BackupLabel(subject string) string {
	p, exists := v.Subject(subject)
	switch {
	case exists:
		return fmt.Sprintf("the %s in project %q", p, p.Project)
	case subject == "":
		return "the cluster state"
	case IsFingerprint(subject):
		return "the image " + subject[:12]
	}
	return ""
}

// A BackupSeriesChange adds backups to the series of one subject, and removes others.
type BackupSeriesChange struct {
	Subject string `json:"subject,omitempty"`
	// Label is used if the subject no longer exists.
	Label string           `json:"label,omitempty"`
	Add   []RecordedBackup `json:"add,omitempty"`
	// Drop has values of RecordedBackup.ID.
	Drop []string `json:"drop,omitempty"`
}

func (tx *transaction) changeBackupSeries(r *BackupRepository, c BackupSeriesChange) {
	next := BackupSeries{Repository: r.ID, Subject: c.Subject, Label: "a deleted instance or volume"}
	if old, ok := backupSeriesTable.get(tx.Txn, primary, seriesKey(r.ID, c.Subject)); ok {
		next = *old
	}
	next.Label = cmp.Or(tx.view().BackupLabel(c.Subject), TruncateReason(c.Label), next.Label)
	isSkipped := collect.Set(c.Drop)
	next.Backups = collect.Filter(slices.Concat(next.Backups, c.Add), func(b RecordedBackup) bool {
		isKept := !isSkipped[b.ID]
		collect.Put(&isSkipped, b.ID, true) // an inspection may have recorded it already
		return isKept
	})
	slices.SortStableFunc(next.Backups, func(a, b RecordedBackup) int { return cmp.Compare(a.Time, b.Time) })
	tx.storeBackupSeries(next, maxRecordedPerSubject)
	for tx.counts.recordedBackups > MaxRecordedBackups {
		longest, _ := backupSeriesTable.edge(tx.Txn, "length", true)
		tx.storeBackupSeries(*longest, len(longest.Backups)-1)
	}
}

// storeBackupSeries puts a series with at most limit of its latest backups, or drops it if none is left.
func (tx *transaction) storeBackupSeries(s BackupSeries, limit int) {
	s.Backups = s.Backups[max(len(s.Backups)-limit, 0):]
	if len(s.Backups) > 0 {
		backupSeriesTable.put(tx, &s)
	} else if old, exists := backupSeriesTable.get(tx.Txn, primary, seriesKey(s.Repository, s.Subject)); exists {
		backupSeriesTable.drop(tx, old)
	}
}

// forgetBackupInventories is part of a restore and of a quorum recovery. The history that those lose may have deleted backups.
func (tx *transaction) forgetBackupInventories() {
	for _, old := range tx.view().BackupRepositories() {
		tx.dropBackupInventory(old)
		if old.Inventoried {
			r := *old
			r.Inventoried, r.Vanished = false, 0
			backupRepositoryTable.put(tx, &r)
		}
	}
}

func (tx *transaction) dropBackupInventory(r *BackupRepository) {
	for _, series := range tx.view().BackupInventory(r) {
		backupSeriesTable.drop(tx, series)
	}
}

// KindBackupInventory makes the inventory match a list of a repository.
const KindBackupInventory = "backup.inventory"

// BackupInventoryUpdate is the body of "backup.inventory".
type BackupInventoryUpdate struct {
	BackupRepositoryRef
	Changes []BackupSeriesChange `json:"changes,omitempty"`
	// Vanished is the new BackupRepository.Vanished.
	Vanished int `json:"vanished,omitempty"`
	// Initial is set if the list was made outside a BackupWindow. The command then has no effect once the repository is
	// inventoried, because a maintenance may have deleted some of the listed backups since.
	Initial bool `json:"initial,omitempty"`
	// Partial says that further commands with Initial follow.
	Partial bool `json:"partial,omitempty"`
}

func applyBackupInventory(tx *transaction, b *BackupInventoryUpdate) (any, error) {
	r, err := tx.editBackupRepository(b.BackupRepositoryRef)
	if err != nil || b.Initial && r.Inventoried {
		return nil, err
	}
	for _, change := range b.Changes {
		tx.changeBackupSeries(r, change)
	}
	r.Inventoried, r.Vanished = !b.Partial, b.Vanished
	backupRepositoryTable.put(tx, r)
	return nil, nil
}
