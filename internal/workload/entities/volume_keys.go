package entities

import (
	"strings"

	"incusd/api"
	"incusd/internal/raftstore"
)

// volumeKeys are the server configuration keys whose value is POOL/VOLUME.
var volumeKeys = []string{"storage.backups_volume", "storage.images_volume", "storage.logs_volume"}

// VolumeKey returns the key in a server's local configuration that names the volume; "" if there is none.
func VolumeKey(local map[string]string, pool, volume string) string {
	for _, key := range volumeKeys {
		if local[key] == pool+"/"+volume {
			return key
		}
	}
	return ""
}

// CheckVolumeKeys fails with api.ConfigInvalid if a key in local names a volume that the member does not have.
func CheckVolumeKeys(view *raftstore.View, member string, local map[string]string) error {
	for _, key := range volumeKeys {
		if local[key] == "" {
			continue
		}
		pool, volume, _ := strings.Cut(local[key], "/")
		if !HasVolume(view, pool, volume, member) {
			return api.Errorf(api.ConfigInvalid, "cannot set '%s': this server has no custom volume %q with a file system on the storage pool %q", key, volume, pool).
				WithHint("create it first: incus storage volume create %s %s", pool, volume)
		}
	}
	return nil
}
