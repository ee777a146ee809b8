package state

import (
	"time"

	"incusd/api"
)

// BackupWindowTime is for how long a BackupWindow lasts after its member has last renewed it.
const BackupWindowTime = 5 * time.Minute

// A BackupWindow says that a member needs a repository for itself, so that backups wait instead of failing at restic's lock.
// That lock, not the window, protects the data.
type BackupWindow struct {
	Member string    `json:"member"`
	Until  time.Time `json:"until"`
}

// IsOpen reports whether the window is in force. One that ends too far ahead was written by a wrong clock.
func (w BackupWindow) IsOpen(now time.Time) bool {
	return now.Before(w.Until) && w.Until.Before(now.Add(2*BackupWindowTime))
}

// BackupMaintenance has the results of the checks and the retention of a repository.
type BackupMaintenance struct {
	// LastRun is when the scheduled maintenance last ran to its end or, before that, when the repository was added.
	LastRun time.Time `json:"last_run,omitzero"`
	// Failure is why the latest attempt has failed.
	Failure string `json:"failure,omitempty"`
	// Checks counts the successful scheduled checks. It selects the part of the data that the next one reads.
	Checks    int       `json:"checks,omitempty"`
	CheckedAt time.Time `json:"checked_at,omitzero"`
	// Damage is what a check has found. It suspends the retention until a check of all data has passed.
	Damage          string    `json:"damage,omitempty"`
	RestoreTestedAt time.Time `json:"restore_tested_at,omitzero"`
	// Misfits has the latest MaxBackupMisfits findings of trial restores, oldest first.
	Misfits []BackupMisfit `json:"misfits,omitempty"`
}

// MaxBackupMisfits bounds BackupMaintenance.Misfits.
const MaxBackupMisfits = 256

// A BackupMisfit says that the files of an instance's root disk or of a custom volume in a backup exceed the size of that volume.
type BackupMisfit struct {
	Snapshot string `json:"snapshot"`
	Subject  string `json:"subject"`
	// Size is the Subject.Size with which the trial has failed. The misfit applies only while the subject is not larger.
	Size int64 `json:"size"`
	// Resolved is set once a later backup of the subject has passed a trial.
	Resolved bool `json:"resolved,omitempty"`
}

// Applies reports whether the backup would still not fit.
func (m BackupMisfit) Applies(v *View) bool {
	p, exists := v.Subject(m.Subject)
	return !exists || p.Size == m.Size || p.Size > 0 && p.Size < m.Size
}

// KindBackupWindow opens, renews or closes a window.
const KindBackupWindow = "backup-repository.window"

var backupWindowCommands = []command{declare(KindBackupWindow, applyBackupWindow, requireAdmin)}

// BackupWindowChange is the body of "backup-repository.window". It is rejected with InUse while another member has the window.
type BackupWindowChange struct {
	BackupRepositoryRef
	Member string `json:"member"`
	Close  bool   `json:"close,omitempty"`
	// Maintenance, if set, replaces the repository's.
	Maintenance *BackupMaintenance `json:"maintenance,omitempty"`
}

func applyBackupWindow(tx *transaction, b *BackupWindowChange) (any, error) {
	r, err := tx.editBackupRepository(b.BackupRepositoryRef)
	if err != nil {
		return nil, err
	}
	if r.Window.Member != b.Member && r.Window.IsOpen(tx.now) {
		return nil, api.Errorf(api.InUse, "Another member is maintaining the backup repository %q", r.Name).WithHint("try again later")
	}
	r.Window = BackupWindow{Member: b.Member, Until: tx.now.Add(BackupWindowTime)}
	if b.Close {
		r.Window = BackupWindow{}
	}
	if b.Maintenance != nil {
		r.Maintenance = *b.Maintenance
		r.Maintenance.Failure = TruncateReason(r.Maintenance.Failure)
		r.Maintenance.Damage = TruncateReason(r.Maintenance.Damage)
		r.Maintenance.Misfits = r.Maintenance.Misfits[max(len(r.Maintenance.Misfits)-MaxBackupMisfits, 0):]
	}
	backupRepositoryTable.put(tx, r)
	return nil, nil
}
