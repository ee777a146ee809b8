package state

import (
	"cmp"
	"time"

	"incusd/api"
	"incusd/internal/base/collect"
)

// One repository is the default. It supplies the repository and the schedule of each instance and custom volume that lacks its own.

// DefaultBackupRepository returns the default repository, if there is one.
func (v *View) DefaultBackupRepository() (*BackupRepository, bool) {
	return collect.Find(v.BackupRepositories(), (*BackupRepository).IsDefault)
}

// IsDefault reports whether r is the default repository.
func (r *BackupRepository) IsDefault() bool { return !r.DefaultSince.IsZero() }

// DefaultSchedule returns the schedule that r supplies while it is the default.
func (r *BackupRepository) DefaultSchedule() string {
	return cmp.Or(r.Config[api.RepositoryDefaultSchedule], api.DefaultBackupSchedule)
}

// backupPlan returns a new status with the repository and the schedule of a subject. p is the zero value if the subject is gone.
func (tx *transaction) backupPlan(id string, p Subject) *BackupStatus {
	plan := &BackupStatus{Subject: id, LastRun: tx.now}
	if p.ID == "" || ExcludesBackups(p.Config) {
		return plan
	}
	plan.Repository, plan.Schedule = p.Config[api.BackupsRepository], p.Config[api.BackupsSchedule]
	r, hasDefault := tx.view().DefaultBackupRepository()
	if !hasDefault {
		return plan
	}
	// An imported subject may name a repository of another cluster.
	if _, exists := backupRepositoryTable.get(tx.Txn, primary, plan.Repository); !exists {
		plan.Repository = r.Name
	}
	if plan.Schedule == "" {
		plan.Schedule, plan.IsDefault = r.DefaultSchedule(), true
	}
	return plan
}

// followRepositories updates the status of every instance and custom volume after a change of the repositories. Each subject that
// gets another repository or its first schedule is due at once.
func (tx *transaction) followRepositories() {
	if !tx.has(FeatureDefaultBackups) {
		return
	}
	ids := collect.Map(instanceTable.list(tx.Txn, primary), func(i *Instance) string { return i.ID })
	for _, e := range entitiesOf(tx.Txn, EntityVolume) {
		ids = append(ids, e.ID)
	}
	for _, id := range ids {
		p, _ := subjectByID(tx.Txn, id)
		old, existed := backupStatusTable.get(tx.Txn, primary, id)
		tx.followBackups(id, p)
		status, exists := backupStatusTable.get(tx.Txn, primary, id)
		if exists && status.Schedule != "" && (!existed || old.Repository != status.Repository || old.Schedule == "") {
			due := *status
			due.IsDue = true
			backupStatusTable.put(tx, &due)
		}
	}
}

// KindBackupRepositoryDefault makes a repository the default, in place of another one. Its body is a BackupRepositoryRef.
const KindBackupRepositoryDefault = "backup-repository.default"

func applyBackupRepositoryDefault(tx *transaction, b *BackupRepositoryRef) (any, error) {
	r, err := tx.editBackupRepository(*b)
	if err != nil || r.IsDefault() {
		return nil, err
	}
	if old, ok := tx.view().DefaultBackupRepository(); ok {
		former := *old
		former.DefaultSince = time.Time{}
		backupRepositoryTable.put(tx, &former)
		tx.emit("backup-repository-updated", former.URL(), nil)
	}
	r.DefaultSince = tx.now
	backupRepositoryTable.put(tx, r)
	tx.followRepositories()
	tx.emit("backup-repository-updated", r.URL(), nil)
	return nil, nil
}
