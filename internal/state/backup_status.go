package state

import (
	"fmt"
	"maps"
	"slices"
	"time"

	"incusd/api"
	"incusd/internal/base/collect"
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
	// Defect says what is wrong with a later backup than Snapshot, such as that the repository has lost it. Anyone may read it.
	Defect string `json:"defect,omitempty"`
}

// after returns the outcome after an attempt. A failure does not erase the latest success.
func (o BackupOutcome) after(attempt BackupOutcome) BackupOutcome {
	if attempt.Failure == "" {
		return attempt
	}
	o.Failure, o.IsPublic = TruncateReason(attempt.Failure), attempt.IsPublic
	return o
}

// withLatest returns the outcome with the backup and the defect of another one. The failure of the latest attempt stays.
func (o BackupOutcome) withLatest(latest BackupOutcome) BackupOutcome {
	o.Snapshot, o.Time, o.Bytes, o.Defect = latest.Snapshot, latest.Time, latest.Bytes, TruncateReason(latest.Defect)
	return o
}

// A BackupStatus is the progress of the backups of an instance or custom volume, its subject. Apply maintains the row while the
// subject has a repository or a schedule, so a run that is due during downtime is known, and while it has Others.
type BackupStatus struct {
	Subject    string `json:"subject"`
	Repository string `json:"repository,omitempty"`
	Schedule   string `json:"schedule,omitempty"`
	// IsDefault says that Schedule is that of the default repository.
	IsDefault bool `json:"default,omitempty"`
	// IsDue asks for the first backup in Repository before the schedule does.
	IsDue bool `json:"due,omitempty"`
	// LastRun is the time of the latest successful backup or, if that is later, when the schedule came into force.
	LastRun time.Time `json:"last_run"`
	// BackupOutcome is that in Repository. Others has those in the other repositories by name, without failures.
	BackupOutcome
	Others map[string]BackupOutcome `json:"others,omitempty"`
}

// In returns the outcome in a repository. s may be nil.
func (s *BackupStatus) In(repository string) BackupOutcome {
	switch {
	case s == nil:
		return BackupOutcome{}
	case repository == s.Repository:
		return s.BackupOutcome
	}
	return s.Others[repository]
}

// LastBackup returns the time of the latest backup in Repository or, if that is not set, in any repository.
func (s *BackupStatus) LastBackup() time.Time {
	if s.Repository != "" {
		return s.Time
	}
	return s.LastBackupAnywhere()
}

// LastBackupAnywhere returns the time of the latest backup in any repository.
func (s *BackupStatus) LastBackupAnywhere() time.Time {
	latest := s.Time
	for _, repository := range slices.Sorted(maps.Keys(s.Others)) {
		if taken := s.Others[repository].Time; taken.After(latest) {
			latest = taken
		}
	}
	return latest
}

// with returns a copy of s with the outcome in one repository replaced.
func (s *BackupStatus) with(repository string, o BackupOutcome) *BackupStatus {
	next := *s
	if repository == s.Repository {
		next.BackupOutcome = o
		return &next
	}
	next.Others = maps.Clone(s.Others)
	delete(next.Others, repository)
	if o.Snapshot+o.Defect != "" {
		collect.Put(&next.Others, repository, BackupOutcome{}.withLatest(o))
	}
	return &next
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
func (tx *transaction) followBackups(id string, p Subject) {
	if !tx.has(featureOffsiteBackups) {
		return
	}
	next := tx.backupPlan(id, p)
	switch old, exists := backupStatusTable.get(tx.Txn, primary, id); {
	case !exists, p.ID == "":
	case old.Repository == next.Repository && old.Schedule == next.Schedule && old.IsDefault == next.IsDefault:
		return
	case old.Repository == next.Repository:
		next.BackupOutcome, next.Others, next.IsDue = old.BackupOutcome, old.Others, old.IsDue
	case tx.has(featureBackupOutcomes):
		for _, r := range tx.view().BackupRepositories() {
			next = next.with(r.Name, old.In(r.Name))
		}
	}
	tx.storeBackupStatus(next)
}

// storeBackupStatus puts a row, or drops it if it says nothing.
func (tx *transaction) storeBackupStatus(s *BackupStatus) {
	if s.Repository+s.Schedule != "" || len(s.Others) > 0 {
		backupStatusTable.put(tx, s)
	} else if old, exists := backupStatusTable.get(tx.Txn, primary, s.Subject); exists {
		backupStatusTable.drop(tx, old)
	}
}

// setLatestBackup records the latest backup of an existing subject in a repository. It does not affect the subject's schedule.
func (tx *transaction) setLatestBackup(subject, repository string, latest BackupOutcome) {
	if _, exists := subjectByID(tx.Txn, subject); !exists {
		return
	}
	status, ok := backupStatusTable.get(tx.Txn, primary, subject)
	if !ok {
		status = &BackupStatus{Subject: subject, LastRun: tx.now}
	}
	tx.storeBackupStatus(status.with(repository, status.In(repository).withLatest(latest)))
}

// CheckBackupKeys rejects a change to an unknown repository, unless the object is new. A new one may come from another cluster, and
// only raises a warning.
func (v *View) CheckBackupKeys(before, after map[string]string, isNew bool) error {
	for _, key := range []string{api.BackupsRepository, "volume." + api.BackupsRepository} { // a pool has defaults for its volumes
		if isNew || after[key] == "" || after[key] == before[key] {
			continue
		}
		if _, err := v.BackupRepository(after[key]); err != nil {
			return err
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
	KindBackupRecord  = "backup.record"
	KindBackupCorrect = "backup.correct"
	KindBackupTag     = "backup.tag"
)

var backupStatusCommands = []command{
	declare(KindBackupRecord, applyBackupRecord, requireAdmin),
	declare(KindBackupCorrect, applyBackupCorrect, requireAdmin),
	declare(KindBackupTag, applyBackupTag, requireAdmin),
	declare(KindBackupInventory, applyBackupInventory, requireAdmin).needs(FeatureBackupInventory),
}

// BackupRecord is the body of "backup.record": an attempt at a backup has ended. If the subject has another repository or none,
// only a success is recorded, and only with featureBackupOutcomes. If Member no longer has the subject, only a success is recorded, only
// with FeatureBackupInventory, and not in place of a later one.
type BackupRecord struct {
	BackupRepositoryRef
	// Subject is as in a BackupSeries.
	Subject string        `json:"subject,omitempty"`
	Member  string        `json:"member"`
	Attempt BackupOutcome `json:"attempt"`
	// Volumes has the IDs of the custom volumes that the backup of an instance includes.
	Volumes []string `json:"volumes,omitempty"`
	// Scheduled is set for a backup that no request has begun, and that therefore has no entry in the audit log yet.
	Scheduled bool `json:"scheduled,omitempty"`
	// Revocations is as in a BackupRepository.
	Revocations uint64 `json:"revocations,omitempty"`
}

func (b *BackupRecord) requires() Feature {
	return requiredIf(b.Revocations > 0, FeatureRevocations)
}

func applyBackupRecord(tx *transaction, b *BackupRecord) (any, error) {
	r, err := tx.editBackupRepository(b.BackupRepositoryRef)
	if err != nil {
		return nil, err
	}
	isInventoried := b.Attempt.Failure == "" && tx.has(FeatureBackupInventory)
	if isInventoried {
		taken := RecordedBackup{ID: ShortBackupID(b.Attempt.Snapshot), Time: b.Attempt.Time.Unix()}
		tx.changeBackupSeries(r, BackupSeriesChange{Subject: b.Subject, Add: []RecordedBackup{taken}})
	}
	if b.Subject == "" {
		r.Cluster = r.Cluster.after(b.Attempt)
		if b.Attempt.Failure == "" {
			r.Revocations = b.Revocations
		}
		backupRepositoryTable.put(tx, r)
		return nil, nil
	}
	p, exists := subjectByID(tx.Txn, b.Subject)
	isOwner := p.MemberID == b.Member
	if !isOwner && !(exists && isInventoried) {
		return nil, nil
	}
	hasSucceeded := b.Attempt.Failure == "" && tx.has(featureBackupOutcomes)
	for _, id := range append([]string{b.Subject}, b.Volumes...) {
		status, ok := backupStatusTable.get(tx.Txn, primary, id)
		if !isOwner && status.In(r.Name).Time.After(b.Attempt.Time) {
			continue
		}
		// The default schedule of a volume is served by the backups of its instances.
		if ok && status.Repository == r.Name && (id == b.Subject || status.IsDefault && hasSucceeded) {
			backupStatusTable.put(tx, status.afterRun(b.Attempt))
		}
		if hasSucceeded {
			tx.setLatestBackup(id, r.Name, b.Attempt)
		}
	}
	if hasSucceeded && b.Scheduled {
		tx.auditScheduledBackup(p, r.Name, b.Attempt.Snapshot)
	}
	return nil, nil
}

// afterRun returns a copy of s after an attempt at a backup in its own repository.
func (s *BackupStatus) afterRun(attempt BackupOutcome) *BackupStatus {
	next := *s
	next.BackupOutcome = s.after(attempt)
	if attempt.Failure == "" {
		next.LastRun, next.IsDue = attempt.Time, false
	}
	return &next
}

// auditScheduledBackup replaces the entry of a subject's previous scheduled backup. If every backup kept its entry, a frequent
// schedule, which a tenant can set too, would evict those of the administrators. An entry outlives its subject, so those of a
// restricted project count towards the limit of the restricted clients.
func (tx *transaction) auditScheduledBackup(p Subject, repository, snapshot string) {
	member := tx.view().MemberName(p.MemberID)
	e := api.AuditEntry{
		ID: "backup-" + p.ID, User: member, Protocol: "cluster", Member: member, Action: "backup", Object: p.AuditObject(),
		Project: p.Project, Detail: fmt.Sprintf("%s %.8s", repository, snapshot), Result: api.AuditSuccess,
		Restricted: tx.view().IsRestricted(p.Project),
	}
	if page, old := audited(&tx.logs, &e); old != nil {
		auditPartOf(old).remove(tx, page, func(other *api.AuditEntry) bool { return other == old })
	}
	tx.audit(e)
}

// AuditObject returns the name of an instance or custom volume in the audit log.
func (p Subject) AuditObject() string {
	if p.Volume != nil {
		return "storage-pools/" + p.Pool + "/volumes/custom/" + p.Name
	}
	return "instances/" + p.Name
}

// BackupCorrect is the body of "backup.correct". It makes the recorded outcomes match what a repository contains.
type BackupCorrect struct {
	BackupRepositoryRef
	Corrections []BackupCorrection `json:"corrections"`
}

// A BackupCorrection replaces the latest backup and the defect of one subject.
type BackupCorrection struct {
	// Subject is empty for the cluster state.
	Subject string `json:"subject,omitempty"`
	// Expect is the recorded snapshot. The correction has no effect if another backup has been recorded since.
	Expect string        `json:"expect,omitempty"`
	Latest BackupOutcome `json:"latest"`
}

func applyBackupCorrect(tx *transaction, b *BackupCorrect) (any, error) {
	r, err := tx.editBackupRepository(b.BackupRepositoryRef)
	if err != nil {
		return nil, err
	}
	for _, c := range b.Corrections {
		status, _ := backupStatusTable.get(tx.Txn, primary, c.Subject)
		switch {
		case c.Subject == "" && r.Cluster.Snapshot == c.Expect:
			r.Cluster = r.Cluster.withLatest(c.Latest)
		case c.Subject != "" && status.In(r.Name).Snapshot == c.Expect:
			tx.setLatestBackup(c.Subject, r.Name, c.Latest)
		}
		tx.correctLostBackup(r, c)
	}
	backupRepositoryTable.put(tx, r)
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
