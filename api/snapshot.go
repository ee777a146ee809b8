package api

import "time"

// InstanceSnapshotsPost creates a snapshot of an instance.
type InstanceSnapshotsPost struct {
	// Name is generated from snapshots.pattern if it is empty.
	Name string `json:"name" yaml:"name"`
	// Stateful is refused: the state of a running container is not saved.
	Stateful bool `json:"stateful" yaml:"stateful"`
	// ExpiresAt is the zero time for never. If it is nil, snapshots.expiry.manual or snapshots.expiry applies.
	ExpiresAt *time.Time `json:"expires_at" yaml:"expires_at"`
}

// InstanceSnapshotPost renames a snapshot of an instance.
type InstanceSnapshotPost struct {
	Name string `json:"name" yaml:"name"`
	// Migration makes the request a RemoteCopyPost.
	Migration bool `json:"migration" yaml:"migration"`
}

// InstanceSnapshotPut is the writable part of an instance's snapshot.
type InstanceSnapshotPut struct {
	// ExpiresAt is the zero time for never.
	ExpiresAt time.Time `json:"expires_at" yaml:"expires_at"`
}

// InstanceSnapshot is an instance's root disk and configuration at one moment: GET /1.0/instances/NAME/snapshots/SNAPSHOT.
type InstanceSnapshot struct {
	InstanceSnapshotPut `yaml:",inline"`
	Architecture        string               `json:"architecture" yaml:"architecture"`
	Config              ConfigMap            `json:"config" yaml:"config"`
	CreatedAt           time.Time            `json:"created_at" yaml:"created_at"`
	Description         string               `json:"description" yaml:"description"`
	Devices             map[string]ConfigMap `json:"devices" yaml:"devices"`
	Ephemeral           bool                 `json:"ephemeral" yaml:"ephemeral"`
	// ExpandedConfig and ExpandedDevices include the current settings of the profiles.
	ExpandedConfig  ConfigMap            `json:"expanded_config,omitempty" yaml:"expanded_config,omitempty"`
	ExpandedDevices map[string]ConfigMap `json:"expanded_devices,omitempty" yaml:"expanded_devices,omitempty"`
	LastUsedAt      time.Time            `json:"last_used_at" yaml:"last_used_at"`
	Name            string               `json:"name" yaml:"name"`
	Profiles        []string             `json:"profiles" yaml:"profiles"`
	// Stateful is always false.
	Stateful bool `json:"stateful" yaml:"stateful"`
	// Size is the number of bytes that only this snapshot holds; -1 if that is unknown.
	Size int64 `json:"size" yaml:"size"`
	// Volumes are the custom volumes that were snapshotted at the same moment, and are restored too. Incus does not have it.
	Volumes []InstanceSnapshotVolume `json:"volumes,omitempty" yaml:"volumes,omitempty"`
}

// InstanceSnapshotVolume is a custom volume that is part of an instance's snapshot.
type InstanceSnapshotVolume struct {
	Pool string `json:"pool" yaml:"pool"`
	Name string `json:"name" yaml:"name"`
	// Snapshot is the name of the volume's snapshot; empty if that was deleted.
	Snapshot string `json:"snapshot" yaml:"snapshot"`
}

// StorageVolumeSnapshotsPost creates a snapshot of a custom volume. The fields are those of InstanceSnapshotsPost.
type StorageVolumeSnapshotsPost struct {
	Name      string     `json:"name" yaml:"name"`
	ExpiresAt *time.Time `json:"expires_at" yaml:"expires_at"`
}

// StorageVolumeSnapshotPost renames a snapshot of a custom volume.
type StorageVolumeSnapshotPost struct {
	Name string `json:"name" yaml:"name"`
	// Migration makes the request a RemoteCopyPost.
	Migration bool `json:"migration" yaml:"migration"`
}

// StorageVolumeSnapshotPut is the writable part of a volume's snapshot.
type StorageVolumeSnapshotPut struct {
	Description string `json:"description" yaml:"description"`
	// ExpiresAt is nil or the zero time for never.
	ExpiresAt *time.Time `json:"expires_at" yaml:"expires_at"`
}

// StorageVolumeSnapshot is the content of a volume at one moment.
type StorageVolumeSnapshot struct {
	StorageVolumeSnapshotPut `yaml:",inline"`
	// Name is VOLUME/SNAPSHOT in lists.
	Name        string    `json:"name" yaml:"name"`
	Config      ConfigMap `json:"config" yaml:"config"`
	ContentType string    `json:"content_type" yaml:"content_type"`
	CreatedAt   time.Time `json:"created_at" yaml:"created_at"`
}

// ValidateSnapshotName checks the name of a snapshot. It fails with NameInvalid.
func ValidateSnapshotName(name string) error {
	if err := ValidateName(name); err != nil {
		return Errorf(NameInvalid, "Invalid snapshot name: %v", err).WithHint("choose another name")
	}
	return nil
}
