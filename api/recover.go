package api

// RecoverCustom is the RecoverVolume.Type of a custom volume. That of an instance is InstanceContainer.
const RecoverCustom = "volume"

// RecoverSnapshot is the RecoverVolume.Type of a snapshot that is not recovered together with its instance or volume.
const RecoverSnapshot = "snapshot"

// RecoverPost is the body of POST /internal/recover/validate and /internal/recover/import.
type RecoverPost struct {
	// Pools are the pools to scan; all if it is empty. A pool that the database knows needs only its name.
	Pools []StoragePoolsPost `json:"pools" yaml:"pools"`
	// Salvage recovers the root volumes and snapshots that would be skipped as new instances and custom volumes.
	Salvage bool `json:"salvage,omitempty" yaml:"salvage,omitempty"`
}

// RecoverResult lists the data on a server's pools that its database does not know.
type RecoverResult struct {
	// UnknownVolumes are the instances and custom volumes that an import recovers.
	UnknownVolumes []RecoverVolume `json:"UnknownVolumes" yaml:"unknown_volumes"`
	// DependencyErrors name the projects, profiles, networks, pools and volumes that must be created first.
	DependencyErrors []string `json:"DependencyErrors" yaml:"dependency_errors"`
	// UnknownPools are the pools that an import adopts.
	UnknownPools []RecoverPool `json:"UnknownPools,omitempty" yaml:"unknown_pools,omitempty"`
	// Skipped are the root volumes and containers that an import leaves alone. Their Note says why.
	Skipped []RecoverVolume `json:"Skipped,omitempty" yaml:"skipped,omitempty"`
	// Notes name the pools that could not be scanned.
	Notes []string `json:"Notes,omitempty" yaml:"notes,omitempty"`
}

// RecoverPool is a pool that a server has on a disk, but not in its database.
type RecoverPool struct {
	Name   string `json:"name" yaml:"name"`
	Driver string `json:"driver" yaml:"driver"`
}

// RecoverVolume is an instance or a custom volume that the database does not know.
type RecoverVolume struct {
	Name          string `json:"name" yaml:"name"`
	Type          string `json:"type" yaml:"type"`
	SnapshotCount int    `json:"snapshotCount" yaml:"snapshot_count"`
	Project       string `json:"project" yaml:"project"`
	Pool          string `json:"pool" yaml:"pool"`
	// Reference identifies it in a RecoverDiscardPost.
	Reference string `json:"reference" yaml:"reference"`
	Note      string `json:"note,omitempty" yaml:"note,omitempty"`
	// Conflict is set if another instance has its name or one of its static addresses, which prevents its recovery.
	Conflict string `json:"conflict,omitempty" yaml:"conflict,omitempty"`
}

// RecoverDiscardPost is the body of POST /internal/recover/discard.
type RecoverDiscardPost struct {
	// Name is the RecoverVolume.Reference of the data to delete.
	Name string `json:"name" yaml:"name"`
}
