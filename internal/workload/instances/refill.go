package instances

import (
	"context"

	"github.com/google/uuid"

	"incusd/api"
	"incusd/internal/host/storage"
	"incusd/internal/workload/refill"
)

// Refill gives an instance without data the root volume that create creates. The instance keeps its ID, its configuration and
// its addresses, and becomes this member's if its member has not returned since a restore. It then starts if it should run, once
// its custom volumes have data too. After a failure or a crash, the instance has all the data or none.
func (s *Service) Refill(ctx context.Context, id string, create func(context.Context, storage.Pool, storage.Volume) error,
	by *api.EventRequestor) error {
	return s.RefillWith(ctx, id, refill.Content{Create: create}, by)
}

// RefillWith is Refill for data with snapshots.
func (s *Service) RefillWith(ctx context.Context, id string, content refill.Content, by *api.EventRequestor) error {
	return s.runners.do(ctx, id, opRefill, func(r *runner) error {
		view, i, err := r.find(ctx, id)
		if err == nil {
			err = r.checkStopped(id, errRunning(i))
		}
		if err == nil && i.MemberID == r.cfg.Store.ID() {
			err = r.finishRebuild(ctx, view, i)
		}
		if err != nil {
			return err
		}
		if err = r.cfg.Refills.Fill(ctx, id, uuid.NewString(), content, by); err == nil {
			r.powerDecided, r.startFailures = false, 0
		} else if now, ok := r.cfg.Store.Local().Instance(id); ok && now.MemberID == r.cfg.Store.ID() {
			r.cleanUpRebuild(ctx)
			r.cfg.Refills.Trigger()
		}
		return err
	})
}
