package state

import (
	"maps"
	"slices"
	"strings"
	"time"

	"incusd/api"
)

// Types of warnings about backups. One member raises and resolves them for the whole cluster.
const (
	WarnBackup           = "Backup failed or overdue"
	WarnBackupRepository = "Backup repository needs attention"
)

// A BackupOutcome has the latest results of the backups of one subject.
type BackupOutcome struct {
	// Snapshot is restic's ID of the latest successful backup, and Time when that was taken.
	Snapshot string    `json:"snapshot,omitempty"`
	Time     time.Time `json:"time,omitzero"`
	// Bytes is the size of its files.
	Bytes int64 `json:"bytes,omitempty"`
	// Failure is why the latest attempt has failed; empty if it has succeeded.
	Failure string `json:"failure,omitempty"`
	// IsPublic says that restricted clients may read Failure.
	IsPublic bool `json:"public,omitempty"`
}

// after returns the outcome after an attempt. A failure does not erase the latest success.
func (o BackupOutcome) after(attempt BackupOutcome) BackupOutcome {
	if attempt.Failure == "" {
		return attempt
	}
	o.Failure, o.IsPublic = TruncateReason(attempt.Failure), attempt.IsPublic
	return o
}

// A BackupStatus is the progress of the backups of an instance or custom volume, its subject. Apply maintains the row while the
// subject has backups.repository or backups.schedule, so a run that is due during downtime is known.
type BackupStatus struct {
	Subject    string `json:"subject"`
	Repository string `json:"repository,omitempty"`
	Schedule   string `json:"schedule,omitempty"`
	// LastRun is the time of the latest successful backup or, if that is later, when the schedule came into force.
	LastRun time.Time `json:"last_run"`
	BackupOutcome
}

var backupStatusTable = &table[BackupStatus]{
	name:    "backup-status",
	topic:   topicOther,
	indexes: []index[BackupStatus]{{name: primary, key: func(s *BackupStatus) string { return s.Subject }}},
}

// BackupStatuses returns the rows of all members' subjects.
func (v *View) BackupStatuses() []*BackupStatus { return backupStatusTable.list(v.txn, primary) }

// BackupStatus returns the row of an instance or custom volume.
func (v *View) BackupStatus(subject string) (*BackupStatus, bool) {
	return backupStatusTable.get(v.txn, primary, subject)
}

// ExcludesBackups reports whether the configuration of an instance or custom volume leaves it out of backups.
func ExcludesBackups(config map[string]string) bool {
	excluded, _ := api.ParseBool(config[api.BackupsExclude])
	return excluded
}

// followBackups updates the status of an instance or volume that a command has changed. p is the zero value if it is gone.
func (tx *transaction) followBackups(id string, p SnapshotParent) {
	if !tx.has(FeatureOffsiteBackups) {
		return
	}
	next := BackupStatus{Subject: id, Repository: p.Config[api.BackupsRepository], Schedule: p.Config[api.BackupsSchedule], LastRun: tx.now}
	old, exists := backupStatusTable.get(tx.Txn, primary, id)
	switch {
	case next.Repository+next.Schedule == "" || ExcludesBackups(p.Config):
		if exists {
			backupStatusTable.drop(tx, old)
		}
	case !exists || old.Repository != next.Repository:
		backupStatusTable.put(tx, &next)
	case old.Schedule != next.Schedule:
		next.BackupOutcome = old.BackupOutcome
		backupStatusTable.put(tx, &next)
	}
}

// CheckBackupKeys rejects a change of the keys of backups while a member would ignore them. Unless the object is new, it also
// rejects an unknown repository. A new one may come from another cluster, and only raises a warning.
func (v *View) CheckBackupKeys(before, after map[string]string, isNew bool) error {
	for _, key := range slices.Sorted(maps.Keys(after)) {
		option := strings.TrimPrefix(key, "volume.") // a pool has defaults for its volumes
		switch {
		case !strings.HasPrefix(option, "backups.") || after[key] == "" || after[key] == before[key]:
		case !v.Has(FeatureOffsiteBackups):
			return api.Errorf(api.UpgradeUnfinished, "The key %q cannot be set until all members are upgraded", key)
		case option == api.BackupsRepository && !isNew:
			if _, err := v.BackupRepository(after[key]); err != nil {
				return err
			}
		}
	}
	return nil
}

// ProjectBackupTag returns what marks the backups of a project; "" before its first backup. Unlike its name, the tag is never
// reused.
func (v *View) ProjectBackupTag(name string) string {
	if name == api.DefaultProject { // it is never deleted, and may have no row
		return v.Cluster().BackupOrigin
	}
	if p, ok := v.Project(name); ok {
		return p.BackupTag
	}
	return ""
}

const (
	KindBackupRecord = "backup.record"
	KindBackupTag    = "backup.tag"
)

var backupStatusCommands = []command{
	declare(KindBackupRecord, FeatureOffsiteBackups, applyBackupRecord, requireAdmin),
	declare(KindBackupTag, FeatureOffsiteBackups, applyBackupTag, requireAdmin),
}

// BackupRecord is the body of "backup.record": an attempt at a backup has ended. It has no effect if Member no longer has the
// subject, or if the subject has another repository.
type BackupRecord struct {
	BackupRepositoryRef
	// Subject is empty for the cluster state.
	Subject string        `json:"subject,omitempty"`
	Member  string        `json:"member"`
	Attempt BackupOutcome `json:"attempt"`
}

func applyBackupRecord(tx *transaction, b *BackupRecord) (any, error) {
	r, err := tx.editBackupRepository(b.BackupRepositoryRef)
	if err != nil {
		return nil, err
	}
	if b.Subject == "" {
		r.Cluster = r.Cluster.after(b.Attempt)
		backupRepositoryTable.put(tx, r)
		return nil, nil
	}
	p, _ := snapshotParent(tx.Txn, b.Subject)
	old, ok := backupStatusTable.get(tx.Txn, primary, b.Subject)
	if !ok || old.Repository != r.Name || p.MemberID != b.Member {
		return nil, nil
	}
	next := *old
	next.BackupOutcome = old.after(b.Attempt)
	if b.Attempt.Failure == "" {
		next.LastRun = b.Attempt.Time
	}
	backupStatusTable.put(tx, &next)
	return nil, nil
}

// BackupTag is the body of "backup.tag". It sets Project.BackupTag, unless that is set.
type BackupTag struct {
	Project string `json:"project"`
	Tag     string `json:"tag"`
}

func applyBackupTag(tx *transaction, b *BackupTag) (any, error) {
	if old, ok := projectTable.get(tx.Txn, primary, b.Project); ok && old.BackupTag == "" {
		p := *old
		p.BackupTag = b.Tag
		projectTable.put(tx, &p)
	}
	return nil, nil
}
