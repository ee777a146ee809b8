package api

// InstanceUpdatePost gives an application container the root file system of another image, and returns to the present one unless
// the new version works. Incus does not have it.
type InstanceUpdatePost struct {
	// Source is the new image. The default is the name from which the present image was downloaded.
	Source *InstanceSource `json:"source,omitempty" yaml:"source,omitempty"`
	// Discard permits the update although it leaves data behind on the root disk.
	Discard bool `json:"discard,omitempty" yaml:"discard,omitempty"`
	// Timeout is the time in which the new version must become healthy, in seconds; 0 means 600.
	Timeout int `json:"timeout,omitempty" yaml:"timeout,omitempty"`
	// KillAfter, if set, kills a container that has not shut down after that many seconds.
	KillAfter *int `json:"kill_after,omitempty" yaml:"kill_after,omitempty"`
}

// InstanceUpdateResult is the metadata of a successful update's operation.
type InstanceUpdateResult struct {
	// Updated is false if the instance had the image already.
	Updated bool `json:"updated" yaml:"updated"`
	// Tested is false if the new version was not started, because the instance is stopped.
	Tested bool `json:"tested" yaml:"tested"`
	// Snapshot is the name of the snapshot with the former version.
	Snapshot string `json:"snapshot" yaml:"snapshot"`
	// Dropped names the changed paths of the former root disk that the new one lacks, as text for the user.
	Dropped string `json:"dropped,omitempty" yaml:"dropped,omitempty"`
}

// Metadata returns the result as the metadata of an operation.
func (r InstanceUpdateResult) Metadata() map[string]any {
	return map[string]any{"updated": r.Updated, "tested": r.Tested, "snapshot": r.Snapshot, "dropped": r.Dropped}
}

// UpdateResultOf returns the result in the metadata of an update's operation.
func UpdateResultOf(op *Operation) (r InstanceUpdateResult) {
	r.Updated, _ = op.Metadata["updated"].(bool)
	r.Tested, _ = op.Metadata["tested"].(bool)
	r.Snapshot, _ = op.Metadata["snapshot"].(string)
	r.Dropped, _ = op.Metadata["dropped"].(string)
	return r
}

// InstancePersistPost is the body of POST /1.0/instances/NAME/persist.
type InstancePersistPost struct {
	// Devices are the disks to add, by name. One whose source is an empty custom volume gets the directory that the root disk has at
	// its path. One whose source is a path in a custom volume gets the regular file.
	Devices map[string]ConfigMap `json:"devices" yaml:"devices"`
	// NewVolumes are created on the instance's member, and deleted if the disks are not added. A disk must name each of them.
	NewVolumes []NewVolume `json:"new_volumes,omitempty" yaml:"new_volumes,omitempty"`
	// KeepRunning adds the disks to a running container without a restart, and is refused if they would hide files.
	KeepRunning bool `json:"keep_running,omitempty" yaml:"keep_running,omitempty"`
}
