package volumes

import (
	"cmp"
	"fmt"
	"time"

	"github.com/google/uuid"

	"incusd/api"
	"incusd/internal/config/schema"
	"incusd/internal/host/storage"
	"incusd/internal/state"
)

// DraftSnapshots validates the snapshots of a volume from an archive or another cluster for a storage driver, and returns
// their rows with new IDs.
func DraftSnapshots(driver, contentType string, from []api.StorageVolumeSnapshot) (rows []state.Snapshot, err error) {
	for _, s := range from {
		config, err := storage.ValidateVolume(driver, contentType, nil, storage.PortableConfig(driver, contentType, state.WithoutVolatile(s.Config)))
		if err = cmp.Or(err, schema.CheckSnapshots("", nil, config)); err != nil {
			return nil, fmt.Errorf("Snapshot %q: %w", s.Name, err) //nolint // shown to the user
		}
		rows = append(rows, state.Snapshot{
			ID: uuid.NewString(), Name: s.Name, Description: s.Description, Config: config, CreatedAt: s.CreatedAt, ExpiresAt: *cmp.Or(s.ExpiresAt, &time.Time{}),
		})
	}
	return rows, nil
}
