package api

import (
	"net/url"
	"time"
)

// Statuses of storage pools and networks, in the whole cluster and on one member.
const (
	// EntityPending: it is defined, but not made yet.
	EntityPending = "Pending"
	// EntityCreated: it has been made.
	EntityCreated = "Created"
	// EntityErrored: it could not be made or changed. Message says why.
	EntityErrored = "Errored"
	// EntityUnavailable: it was made, but cannot be used at present. Only single members have this status.
	EntityUnavailable = "Unavailable"
)

// StoragePoolPut is the writable part of a storage pool.
type StoragePoolPut struct {
	Config      ConfigMap `json:"config" yaml:"config"`
	Description string    `json:"description" yaml:"description"`
}

// StoragePoolsPost is the request for a new storage pool.
type StoragePoolsPost struct {
	StoragePoolPut `yaml:",inline"`
	Name           string `json:"name" yaml:"name"`
	Driver         string `json:"driver" yaml:"driver"`
}

// StoragePool is a storage pool of the cluster, or its state on one member.
type StoragePool struct {
	StoragePoolPut `yaml:",inline"`
	Name           string   `json:"name" yaml:"name"`
	Driver         string   `json:"driver" yaml:"driver"`
	UsedBy         []string `json:"used_by" yaml:"used_by"`
	Status         string   `json:"status" yaml:"status"`
	// Locations are the members on which the pool is defined, even if still pending.
	Locations []string `json:"locations" yaml:"locations"`
	// Message explains Status, for each member that has given a reason. Incus does not have this field.
	Message string `json:"message,omitempty" yaml:"message,omitempty"`
}

// ResourcesStoragePool is the usage of a pool on one member, in bytes and inodes.
type ResourcesStoragePool struct {
	Space  ResourcesStoragePoolSpace  `json:"space" yaml:"space"`
	Inodes ResourcesStoragePoolInodes `json:"inodes" yaml:"inodes"`
}

// ResourcesStoragePoolSpace is the space of a pool, in bytes.
type ResourcesStoragePoolSpace struct {
	Used  uint64 `json:"used,omitempty" yaml:"used,omitempty"`
	Total uint64 `json:"total" yaml:"total"`
}

// ResourcesStoragePoolInodes is the number of inodes. Both fields are 0 if the file system does not count inodes.
type ResourcesStoragePoolInodes struct {
	Used  uint64 `json:"used" yaml:"used"`
	Total uint64 `json:"total" yaml:"total"`
}

// The types of storage volumes, and their types of content. A volume of the type VolumeContainer is the root disk of the
// instance with its name.
const (
	VolumeCustom     = "custom"
	VolumeContainer  = "container"
	VolumeFilesystem = "filesystem"
	VolumeBlock      = "block"
)

// StorageVolumePut is the writable part of a storage volume.
type StorageVolumePut struct {
	Config      ConfigMap `json:"config" yaml:"config"`
	Description string    `json:"description" yaml:"description"`
}

// StorageVolumesPost is the request for a new storage volume.
type StorageVolumesPost struct {
	StorageVolumePut `yaml:",inline"`
	Name             string `json:"name" yaml:"name"`
	Type             string `json:"type" yaml:"type"`
	ContentType      string `json:"content_type" yaml:"content_type"`
	// Source is empty, or has the fields of a StorageVolumeSource.
	Source map[string]any `json:"source" yaml:"source,omitempty"`
}

// StorageVolumeSource is the source of a copy.
type StorageVolumeSource struct {
	// Type is "copy" within a cluster, and SourceMigration between clusters.
	Type string `json:"type" yaml:"type"`
	// Name is VOLUME or VOLUME/SNAPSHOT.
	Name string `json:"name" yaml:"name"`
	// Pool and Project default to those of the copy. Location is the member that has the source.
	Pool     string `json:"pool" yaml:"pool"`
	Project  string `json:"project,omitempty" yaml:"project,omitempty"`
	Location string `json:"location" yaml:"location"`
	// VolumeOnly omits the snapshots.
	VolumeOnly bool `json:"volume_only" yaml:"volume_only"`
	// Refresh updates an existing copy. RefreshExcludeOlder skips the snapshots that are older than its newest.
	Refresh             bool `json:"refresh" yaml:"refresh"`
	RefreshExcludeOlder bool `json:"refresh_exclude_older" yaml:"refresh_exclude_older"`
	// Mode is that of a migration. In ModePull, the other fields are the RemoteOperation to connect to.
	Mode        string            `json:"mode,omitempty" yaml:"mode,omitempty"`
	Operation   string            `json:"operation,omitempty" yaml:"operation,omitempty"`
	Certificate string            `json:"certificate,omitempty" yaml:"certificate,omitempty"`
	Secrets     map[string]string `json:"secrets,omitempty" yaml:"secrets,omitempty"`
}

// StorageVolumePost renames a storage volume, or moves it. Empty fields keep their value.
type StorageVolumePost struct {
	Name    string `json:"name" yaml:"name"`
	Pool    string `json:"pool,omitempty" yaml:"pool,omitempty"`
	Project string `json:"project,omitempty" yaml:"project,omitempty"`
	// Migration moves the volume from the member Source.Location to the one that the parameter target names.
	Migration bool                `json:"migration,omitempty" yaml:"migration,omitempty"`
	Source    StorageVolumeSource `json:"source,omitzero" yaml:"source,omitempty"`
}

// StorageVolumeURL returns the path of a custom volume in the API. member is the cluster member that has the volume,
// because other members may have a volume of the same name. It is "" or "none" for a standalone server.
func StorageVolumeURL(pool, name, project, member string) string {
	return StorageVolumeURLOfType(pool, VolumeCustom, name, project, member)
}

// StorageVolumeURLOfType is StorageVolumeURL for a volume of any type.
func StorageVolumeURLOfType(pool, kind, name, project, member string) string {
	query := url.Values{}
	if project != "" && project != DefaultProject {
		query.Set("project", project)
	}
	if member != "" && member != "none" {
		query.Set("target", member)
	}
	path := "/1.0/storage-pools/" + url.PathEscape(pool) + "/volumes/" + url.PathEscape(kind) + "/" + url.PathEscape(name)
	if len(query) == 0 {
		return path
	}
	return path + "?" + query.Encode()
}

// StorageVolume is a custom storage volume or the root disk of an instance. Each volume is on one member.
type StorageVolume struct {
	StorageVolumePut `yaml:",inline"`
	Name             string    `json:"name" yaml:"name"`
	Pool             string    `json:"pool" yaml:"pool"`
	Type             string    `json:"type" yaml:"type"`
	UsedBy           []string  `json:"used_by" yaml:"used_by"`
	Location         string    `json:"location" yaml:"location"`
	ContentType      string    `json:"content_type" yaml:"content_type"`
	Project          string    `json:"project" yaml:"project"`
	CreatedAt        time.Time `json:"created_at" yaml:"created_at"`
}

// StorageVolumeFull is a storage volume with its state. State is nil if its member does not respond.
type StorageVolumeFull struct {
	StorageVolume `yaml:",inline"`
	Backups       []StorageVolumeBackup   `json:"backups" yaml:"backups"`
	Snapshots     []StorageVolumeSnapshot `json:"snapshots" yaml:"snapshots"`
	State         *StorageVolumeState     `json:"state" yaml:"state"`
}

// StorageVolumeState is the usage of a storage volume. Usage is nil if it is unknown, as with the dir driver.
type StorageVolumeState struct {
	Usage *StorageVolumeStateUsage `json:"usage" yaml:"usage"`
}

// StorageVolumeStateUsage is the space of a storage volume, in bytes. Total is 0 if its size has no limit.
type StorageVolumeStateUsage struct {
	Used  uint64 `json:"used,omitempty" yaml:"used,omitempty"`
	Total int64  `json:"total" yaml:"total"`
}
