package api

import "time"

// BackupsPost has the options that exports and stored backups of instances and volumes share.
type BackupsPost struct {
	// Name is backupN if it is empty. It must be empty for a streamed export.
	Name string `json:"name" yaml:"name"`
	// ExpiresAt is the zero time for never.
	ExpiresAt time.Time `json:"expires_at" yaml:"expires_at"`
	// OptimizedStorage writes the send streams of btrfs or ZFS in place of files. Other drivers write files.
	OptimizedStorage bool `json:"optimized_storage" yaml:"optimized_storage"`
	// CompressionAlgorithm overrides backups.compression_algorithm.
	CompressionAlgorithm string `json:"compression_algorithm" yaml:"compression_algorithm"`
	// Target is refused: backups are not uploaded to S3.
	Target *struct{} `json:"target" yaml:"target"`
}

// InstanceBackupsPost exports an instance, or creates a stored backup of it.
type InstanceBackupsPost struct {
	BackupsPost `yaml:",inline"`
	// InstanceOnly omits the snapshots.
	InstanceOnly bool `json:"instance_only" yaml:"instance_only"`
	// RootOnly is implied: an archive never contains attached volumes.
	RootOnly bool `json:"root_only" yaml:"root_only"`
}

// StorageVolumeBackupsPost exports a custom volume, or creates a stored backup of it.
type StorageVolumeBackupsPost struct {
	BackupsPost `yaml:",inline"`
	// VolumeOnly omits the snapshots.
	VolumeOnly bool `json:"volume_only" yaml:"volume_only"`
}

// BackupPost renames a stored backup.
type BackupPost struct {
	Name string `json:"name" yaml:"name"`
}

// Backup has the fields that stored backups of instances and volumes share.
type Backup struct {
	Name      string    `json:"name" yaml:"name"`
	CreatedAt time.Time `json:"created_at" yaml:"created_at"`
	// ExpiresAt is the zero time for never.
	ExpiresAt        time.Time `json:"expires_at" yaml:"expires_at"`
	OptimizedStorage bool      `json:"optimized_storage" yaml:"optimized_storage"`
}

// InstanceBackup is an archive of an instance that its member stores.
type InstanceBackup struct {
	Backup       `yaml:",inline"`
	InstanceOnly bool `json:"instance_only" yaml:"instance_only"`
}

// StorageVolumeBackup is an archive of a custom volume that its member stores.
type StorageVolumeBackup struct {
	Backup     `yaml:",inline"`
	VolumeOnly bool `json:"volume_only" yaml:"volume_only"`
}
