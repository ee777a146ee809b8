package instanceops

import (
	"time"

	"incusd/api"
)

// remoteOriginKey, of a volume that was copied from another cluster, has the creation time of the original. That identifies the original,
// because the API shows no ID of a volume.
const remoteOriginKey = "volatile.copied_from_remote"

// MarkRemoteCopy records the original in the configuration of its copy. The caller stores that configuration.
func MarkRemoteCopy(copied, original *api.StorageVolume) {
	if copied.Config == nil {
		copied.Config = api.ConfigMap{}
	}
	copied.Config[remoteOriginKey] = original.CreatedAt.UTC().Format(time.RFC3339Nano)
}

// IsRemoteCopy reports whether a volume is known to be a copy of one in another cluster: it is marked as such, or has kept the creation
// time of the original, as in the restore of a backup.
func IsRemoteCopy(volume, original *api.StorageVolume) bool {
	marked, err := time.Parse(time.RFC3339Nano, volume.Config[remoteOriginKey])
	if err != nil {
		return volume.CreatedAt.Equal(original.CreatedAt)
	}
	return marked.Equal(original.CreatedAt)
}
