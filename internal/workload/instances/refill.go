package instances

import (
	"context"

	"github.com/google/uuid"

	"incusd/api"
	"incusd/internal/workload/refill"
)

// Refill gives an instance without data a root volume with that content. The instance keeps its ID, its configuration and
// its addresses, and becomes this member's if its member has not returned since a restore. It then starts if it should run, once
// its custom volumes have data too. After a failure or a crash, the instance has all the data or none.
func (s *Service) Refill(ctx context.Context, id string, content refill.Content, by *api.EventRequestor) error {
	return s.runners.do(ctx, id, opRefill, func(r *runner) error {
		view, i, err := r.find(ctx, id)
		if err != nil {
			return err
		}
		if err := view.Tenant(by).PermitUse(i); err != nil {
			return err
		}
		if err := r.checkStopped(id, errRunning(i)); err != nil {
			return err
		}
		if i.MemberID == r.cfg.Store.ID() { // otherwise the claim drops the pending operation
			if err := r.finishRebuild(ctx, view, i); err != nil {
				return err
			}
		}
		root := uuid.NewString()
		attempt, err := r.cfg.Refills.Begin(ctx, id, root, content, by)
		if err != nil {
			return err
		}
		defer attempt.End()
		if err := r.replaceRoot(ctx, rootSteps{root: root, record: attempt.Claim, fill: attempt.Write, switchOver: attempt.Commit}); err != nil {
			return err
		}
		r.report(eventUnblocked)
		return nil
	})
}
