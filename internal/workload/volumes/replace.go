package volumes

import (
	"context"

	"incusd/api"
	"incusd/internal/host/storage"
)

// Replace gives a volume of this member the content that create writes, with the guarantees of Restore. The volume keeps its
// configuration and its snapshots.
func (s *Service) Replace(ctx context.Context, id string, create storage.Creator, by *api.EventRequestor) error {
	h, err := s.openExclusive(ctx, id, "restore")
	if err != nil {
		return err
	}
	defer h.Close()
	h.Volume.Replace = true
	return create(ctx, h.Pool, h.Volume)
}
