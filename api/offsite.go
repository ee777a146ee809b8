package api

import (
	"log/slog"
	"time"
)

// Configuration keys of instances, profiles and custom volumes that concern backups in a repository.
const (
	BackupsRepository = "backups.repository"
	BackupsSchedule   = "backups.schedule"
	BackupsKeep       = "backups.keep"
	BackupsExclude    = "backups.exclude"
	BackupsBefore     = "backups.before"
)

// RepositoryDefaultSchedule is the key of the default repository for the schedule of the instances and custom volumes that have no
// backups.schedule. DefaultBackupSchedule applies while that key is unset.
const (
	RepositoryDefaultSchedule = "default.schedule"
	DefaultBackupSchedule     = "@daily"
)

// A BackupConnection locates and opens a restic repository. Only its recovery kit has it, and no other response.
type BackupConnection struct {
	URL      string `json:"url"`
	Password string `json:"password"`
	// Environment has the credentials of the storage server, under the names of restic's variables.
	Environment map[string]string `json:"environment,omitempty"`
}

func (BackupConnection) String() string { return "[redacted]" }

// LogValue implements slog.LogValuer.
func (c BackupConnection) LogValue() slog.Value { return slog.StringValue(c.String()) }

// BackupRepositoryPut is the writable part of a BackupRepository.
type BackupRepositoryPut struct {
	Description string    `json:"description" yaml:"description"`
	Config      ConfigMap `json:"config" yaml:"config"`
}

// BackupRepositoriesPost is the body of POST /1.0/backup-repositories.
type BackupRepositoriesPost struct {
	BackupRepositoryPut `yaml:",inline"`
	Name                string           `json:"name" yaml:"name"`
	Connection          BackupConnection `json:"connection" yaml:"-"`
	// MustExist refuses an empty location, which is otherwise initialized with the password.
	MustExist bool `json:"must_exist,omitempty" yaml:"must_exist,omitempty"`
}

// A BackupRepository is a restic repository outside the cluster. A restricted client sees only its name, its description,
// and whether it is the default.
type BackupRepository struct {
	BackupRepositoryPut `yaml:",inline"`
	Name                string `json:"name" yaml:"name"`
	// URL has no credentials. ID is the one that restic has given the repository.
	URL string `json:"url" yaml:"url"`
	ID  string `json:"id" yaml:"id"`
	// Default is true for the repository that backs up everything without a repository or a schedule of its own.
	Default bool `json:"default" yaml:"default"`
	// Vanished counts the backups that the cluster has not deleted, but that are gone. See RepositoryAcknowledge.
	Vanished int `json:"vanished,omitempty" yaml:"vanished,omitempty"`
	// Paused is true while the cluster only reads from the repository, as it does after a restore of the cluster.
	Paused bool `json:"paused" yaml:"paused"`
	// RestoredFrom is the time of the cluster backup whose restore has paused the repository.
	RestoredFrom time.Time `json:"restored_from,omitzero" yaml:"restored_from,omitempty"`
	// KitConfirmed is true once an administrator has confirmed that the recovery kit is stored elsewhere.
	KitConfirmed bool `json:"kit_confirmed" yaml:"kit_confirmed"`
	// These are the times of the latest successful backup of the cluster state, check, and trial restore.
	ClusterBackupAt time.Time `json:"cluster_backup_at,omitzero" yaml:"cluster_backup_at,omitempty"`
	CheckedAt       time.Time `json:"checked_at,omitzero" yaml:"checked_at,omitempty"`
	RestoreTestedAt time.Time `json:"restore_tested_at,omitzero" yaml:"restore_tested_at,omitempty"`
	// Problems says what an administrator has to do about the repository.
	Problems []string `json:"problems" yaml:"problems"`
}

// Actions of a BackupRepositoryStatePost. The last four start an operation.
const (
	RepositoryConfirm       = "confirm" // refused, because it has no kit to check; see RecoveryKitPost
	RepositoryPause         = "pause"
	RepositoryResume        = "resume"
	RepositoryMakeDefault   = "default"
	RepositoryBackUpCluster = "back-up-cluster"
	RepositoryPrune         = "prune"
	RepositoryVerify        = "verify"
	// RepositoryAcknowledge gives up the backups that have vanished. The operation's metadata have their number under "acknowledged".
	RepositoryAcknowledge = "acknowledge"
)

// BackupRepositoryStatePost is the body of POST /1.0/backup-repositories/NAME/state.
type BackupRepositoryStatePost struct {
	Action string `json:"action"`
	// Restore makes a verification restore the latest backup of each instance and volume into a temporary volume on Pool.
	Restore bool   `json:"restore,omitempty"`
	Pool    string `json:"pool,omitempty"`
}

// Types of an OffsiteBackup.
const (
	BackupOfInstance = "instance"
	BackupOfVolume   = "volume"
	BackupOfCluster  = "cluster"
	// BackupOfImage has the fingerprint as its SubjectID, and no project.
	BackupOfImage = "image"
)

// A BackupSubject identifies an instance or a custom volume.
type BackupSubject struct {
	// SubjectID stays the same when the instance or volume is renamed or moved.
	SubjectID string `json:"subject_id" yaml:"subject_id"`
	Name      string `json:"name" yaml:"name"`
	// Pool is empty for an instance.
	Pool string `json:"pool,omitempty" yaml:"pool,omitempty"`
}

// An OffsiteBackup is one snapshot in a BackupRepository. It has the names that were in use when it was taken.
type OffsiteBackup struct {
	ID            string `json:"id" yaml:"id"`
	Repository    string `json:"repository" yaml:"repository"`
	Type          string `json:"type" yaml:"type"`
	Project       string `json:"project,omitempty" yaml:"project,omitempty"`
	BackupSubject `yaml:",inline"`
	// Volumes are the attached custom volumes in the backup of an instance.
	Volumes   []BackupSubject `json:"volumes,omitempty" yaml:"volumes,omitempty"`
	CreatedAt time.Time       `json:"created_at" yaml:"created_at"`
	// Size is that of the files, and Added what the backup has added to the repository, in bytes.
	Size  int64 `json:"size" yaml:"size"`
	Added int64 `json:"added" yaml:"added"`
	// OmittedDisks names the disks with a writable host path that the instance had, and that are not excluded. The backup lacks their
	// data, and is therefore incomplete.
	OmittedDisks []string `json:"omitted_disks,omitempty" yaml:"omitted_disks,omitempty"`
	// Foreign is true if another cluster has written the backup.
	Foreign bool `json:"foreign,omitempty" yaml:"foreign,omitempty"`
	// Predecessor is true if the backup is from a cluster that this one was rebuilt or recovered from. Among the defaults of several
	// repositories, such a backup yields to one of this cluster, whatever their dates.
	Predecessor bool `json:"predecessor,omitempty" yaml:"predecessor,omitempty"`
	// Defect says why the backup is restored only if its ID is given, and does not count for the retention. It is empty for most.
	Defect string `json:"defect,omitempty" yaml:"defect,omitempty"`
	// DefaultFor has the IDs of the subjects for which this is the repository's latest backup without a defect: the backup's own
	// subject, or its Volumes. A restore takes that backup unless the user names another. Only lists have the field.
	DefaultFor []string `json:"default_for,omitempty" yaml:"default_for,omitempty"`
}

// Defects of an OffsiteBackup. Each completes the sentence "The backup is ...".
const (
	// BackupTruncated marks a backup from which restic has removed data, as "restic repair snapshots" does.
	BackupTruncated = "truncated"
	BackupInFuture  = "dated in the future"
	// BackupTooLarge marks a backup whose trial restore has exceeded the size that its volume still has.
	BackupTooLarge = "too large for its volume"
	// BackupDiverged marks a backup of another cluster with the same instances, such as the old cluster after a rebuild.
	BackupDiverged = "from a diverged cluster"
)

// OffsiteBackupsPost is the body of POST /1.0/backup-repositories/NAME/backups.
type OffsiteBackupsPost struct {
	// SubjectID is that of a BackupStatus.
	SubjectID string `json:"subject_id"`
}

// OffsiteRestorePost is the body of POST /1.0/backup-repositories/NAME/backups/ID/restore.
type OffsiteRestorePost struct {
	// Name is that of the instance or volume to restore; empty for the one in the backup.
	Name string `json:"name,omitempty"`
	// VolumeID selects one of the Volumes of an instance's backup, in place of the instance.
	VolumeID string `json:"volume_id,omitempty"`
	// Replace permits replacing the data of an existing instance or volume. A record without data is filled without it.
	Replace bool `json:"replace,omitempty"`
	// Overwrite is the subject ID of the existing instance or volume, if the backup is of another one. Without it, a restore writes
	// only to the subject of the backup, or to what was restored from that.
	Overwrite string `json:"overwrite,omitempty"`
	// SkipVolumes has the subject IDs of those Volumes of an instance's backup that are neither restored nor attached.
	SkipVolumes []string `json:"skip_volumes,omitempty"`
	// DiskOnly keeps the configuration of an instance that is replaced.
	DiskOnly bool `json:"disk_only,omitempty"`
	// Copy creates a stopped instance with new addresses, and with copies of its volumes, beside the original.
	Copy bool `json:"copy,omitempty"`
	// Pool, Config and Devices override those of a new instance or volume.
	Pool    string               `json:"pool,omitempty"`
	Config  ConfigMap            `json:"config,omitempty"`
	Devices map[string]ConfigMap `json:"devices,omitempty"`
}

// A BackupFile is an entry in the file tree of an OffsiteBackup.
type BackupFile struct {
	Name string `json:"name" yaml:"name"`
	// Type is "file", "dir", "symlink", "dev", "chardev" or "fifo". Mode has the permission bits.
	Type       string    `json:"type" yaml:"type"`
	Size       int64     `json:"size" yaml:"size"`
	Mode       uint32    `json:"mode" yaml:"mode"`
	UID        uint32    `json:"uid" yaml:"uid"`
	GID        uint32    `json:"gid" yaml:"gid"`
	ModifiedAt time.Time `json:"modified_at" yaml:"modified_at"`
}

// A BackupStatus says how an instance or a custom volume is backed up: GET /1.0/backup-status.
type BackupStatus struct {
	Type          string `json:"type" yaml:"type"`
	Project       string `json:"project" yaml:"project"`
	BackupSubject `yaml:",inline"`
	Location      string `json:"location" yaml:"location"`
	// Origins has the subject IDs of the instances or volumes that it was restored from. Their backups count as its own.
	Origins []string `json:"origins,omitempty" yaml:"origins,omitempty"`
	// Repository, Schedule and Excluded are the values of its configuration keys, or else those that the default repository supplies.
	Repository string `json:"repository" yaml:"repository"`
	Schedule   string `json:"schedule" yaml:"schedule"`
	Excluded   bool   `json:"excluded" yaml:"excluded"`
	// DefaultSchedule is true if Schedule is that of the default repository. An attached volume that is backed up with its instance
	// has no default schedule.
	DefaultSchedule bool `json:"default_schedule,omitempty" yaml:"default_schedule,omitempty"`
	// Keep is the retention of the backups that Schedule takes; empty if they all stay.
	Keep string `json:"keep,omitempty" yaml:"keep,omitempty"`
	// OmittedDisks names the disks with a writable host path that are not excluded. They make the instance's backups incomplete.
	OmittedDisks []string `json:"omitted_disks,omitempty" yaml:"omitted_disks,omitempty"`
	// VolumeIDs are the attached custom volumes that a backup of an instance includes.
	VolumeIDs []string `json:"volume_ids,omitempty" yaml:"volume_ids,omitempty"`
	// Unprotected is true if there is a repository, and the subject is neither excluded nor backed up by a schedule: its own, or
	// that of an instance which includes it.
	Unprotected bool `json:"unprotected,omitempty" yaml:"unprotected,omitempty"`
	// LastBackupAt is when the latest successful backup was taken: in Repository if that is set, and otherwise in any repository.
	LastBackupAt time.Time `json:"last_backup_at,omitzero" yaml:"last_backup_at,omitempty"`
	// Problem says why the backups fail, are overdue or cannot be restored; it is empty if all is well.
	Problem string `json:"problem,omitempty" yaml:"problem,omitempty"`
	// LacksData is true for a record whose data were lost with their server.
	LacksData bool `json:"lacks_data,omitempty" yaml:"lacks_data,omitempty"`
	// DataUnknown is true while the answering member has yet to look for the data of its record, as it does after a restore.
	DataUnknown bool `json:"data_unknown,omitempty" yaml:"data_unknown,omitempty"`
}

// ClusterBackupPost is the body of POST /internal/cluster/offsite-backup, which returns a backup of the cluster state.
type ClusterBackupPost struct {
	Connection BackupConnection `json:"connection"`
	// ID is that of the backup, or its beginning; empty for the latest.
	ID string `json:"id,omitempty"`
}

// RepositoryIDHeader has the BackupRepository.ID in the response to a ClusterBackupPost.
const RepositoryIDHeader = "X-Incus-Repository"
