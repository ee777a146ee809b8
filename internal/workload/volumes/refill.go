package volumes

import (
	"context"

	"incusd/api"
	"incusd/internal/workload/refill"
)

// Refill gives a custom volume without data its content, under a temporary name at first. The volume keeps its ID and
// its configuration. If its member has not returned since a restore, it becomes this member's, with the instances that attach it.
// After a failure or a crash, the volume has all the data or none.
func (s *Service) Refill(ctx context.Context, id string, content refill.Content, by *api.EventRequestor) error {
	if _, isVolume := s.cfg.Store.Local().Entity(id); !isVolume {
		return errNotFound()
	}
	if err := s.cfg.Store.Local().Tenant(by).PermitVolume(id); err != nil {
		return err
	}
	attempt, err := s.cfg.Refills.Begin(ctx, id, "", content, by)
	if err != nil {
		return err
	}
	defer attempt.End()
	for _, step := range []func(context.Context) error{attempt.Claim, attempt.Write, attempt.Commit} {
		if err := step(ctx); err != nil {
			return err
		}
	}
	return s.cfg.Entities.RecordMoved(s.cfg.Store.Local().View, id) // the volume is usable at once
}
