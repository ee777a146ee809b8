package volumes

import (
	"context"

	"incusd/api"
	"incusd/internal/host/storage"
	"incusd/internal/workload/refill"
)

// Refill gives a custom volume without data the content that create creates, under a temporary name. The volume keeps its ID and
// its configuration. If its member has not returned since a restore, it becomes this member's, with the instances that attach it.
// After a failure or a crash, the volume has all the data or none.
func (s *Service) Refill(ctx context.Context, id string, create func(context.Context, storage.Pool, storage.Volume) error,
	by *api.EventRequestor) error {
	return s.RefillWith(ctx, id, refill.Content{Create: create}, by)
}

// RefillWith is Refill for data with snapshots.
func (s *Service) RefillWith(ctx context.Context, id string, content refill.Content, by *api.EventRequestor) error {
	if _, isVolume := s.cfg.Store.Local().Entity(id); !isVolume {
		return errNotFound()
	}
	if err := s.cfg.Refills.Fill(ctx, id, "", content, by); err != nil {
		return err
	}
	return s.cfg.Entities.RecordMoved(s.cfg.Store.Local().View, id) // the volume is usable at once
}
