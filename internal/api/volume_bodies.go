package api

import (
	"incusd/api"
)

// A volumePutBody is the body of a change.
type volumePutBody struct {
	api.StorageVolumePut
	// Restore names the snapshot to which the volume should return.
	Restore string `json:"restore,omitempty"`
}

// A volumePostBody is the body of a POST to a volume. It can ask for another name, pool, project, member or server.
type volumePostBody struct {
	api.StorageVolumePost
	Target map[string]any `json:"target"`
}

// withoutRestore reduces a change to the volume's settings.
func withoutRestore(change func(api.StorageVolume) (volumePutBody, error)) func(api.StorageVolume) (api.StorageVolumePut, error) {
	return func(now api.StorageVolume) (api.StorageVolumePut, error) {
		next, err := change(now)
		return next.StorageVolumePut, err
	}
}

// checkSourceType refuses every source of a new volume but a copy within the cluster.
func checkSourceType(post api.StorageVolumesPost) error {
	switch kind := post.Source["type"]; {
	case kind == "copy" || !isSaid(post.Source):
		return nil
	case kind == "migration":
		return api.Errorf(api.NotImplemented, "Copying a storage volume from another server is not supported").
			WithHint("export it there, and import the archive here")
	}
	return api.Errorf(api.BadRequest, "Unknown source type").WithHint(`to copy a volume, set source.type to "copy"`)
}

func errVolumeLeavesCluster() error {
	return api.Errorf(api.NotImplemented, "Moving a storage volume to another server is not supported").
		WithHint("export it here, and import the archive there")
}

// isSaid reports whether a description of a source or target contains anything. Clients send all its fields, also
// empty ones.
func isSaid(fields map[string]any) bool {
	for _, value := range fields {
		switch v := value.(type) {
		case nil:
		case string:
			if v != "" && v != "none" {
				return true
			}
		case bool:
			if v {
				return true
			}
		case map[string]any:
			if isSaid(v) {
				return true
			}
		default:
			return true
		}
	}
	return false
}
