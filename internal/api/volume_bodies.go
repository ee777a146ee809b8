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

// withoutRestore reduces a change to the volume's settings.
func withoutRestore(change func(api.StorageVolume) (volumePutBody, error)) func(api.StorageVolume) (api.StorageVolumePut, error) {
	return func(now api.StorageVolume) (api.StorageVolumePut, error) {
		next, err := change(now)
		return next.StorageVolumePut, err
	}
}

// checkSourceType refuses every source of a new volume but a copy, within the cluster or from another.
func checkSourceType(post api.StorageVolumesPost) error {
	if kind := post.Source["type"]; kind == "copy" || kind == api.SourceMigration || !hasValues(post.Source) {
		return nil
	}
	return api.Errorf(api.BadRequest, "Unknown source type").WithHint(`to copy a volume, set source.type to "copy"`)
}

// hasValues reports whether a description of a source or target contains anything. Clients send all its fields, also
// empty ones.
func hasValues(fields map[string]any) bool {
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
			if hasValues(v) {
				return true
			}
		default:
			return true
		}
	}
	return false
}
