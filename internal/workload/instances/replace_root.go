package instances

import (
	"context"
	"time"

	"incusd/internal/controller"
	"incusd/internal/state"
)

// loadForReplacement returns the instance whose root volume is about to be replaced, after finishing an earlier replacement.
func (r *runner) loadForReplacement(ctx context.Context) (*state.View, *state.Instance, error) {
	view, i, err := r.loadLinearizably(ctx)
	if err == nil {
		err = r.checkPresent(ctx, view, i)
	}
	if err == nil {
		err = r.finishRebuild(ctx, view, i)
	}
	return view, i, err
}

// cleanUpRebuild ends the pending rebuild, even if ctx has ended. The reconciler retries a failure, and logs the cause.
func (r *runner) cleanUpRebuild(ctx context.Context) {
	ctx, cancel := cleanupContext(ctx)
	defer cancel()
	if view, i, err := r.findOwned(ctx, r.id); err == nil { // only the row knows whether the switch has happened
		_ = r.finishRebuild(ctx, view, i)
	}
}

// finishRebuild deletes the root volume that a pending rebuild does not use, and ends that operation.
func (r *runner) finishRebuild(ctx context.Context, view *state.View, i *state.Instance) error {
	if i.Operation().Kind != state.OperationRebuild {
		return nil
	}
	view, i, err := r.fixRoot(ctx, view, i)
	if err != nil {
		return err
	}
	if err := r.deleteVolumes(ctx, view, i, i.Operation().Volume); err != nil {
		return err
	}
	if err := r.cfg.Failpoint.At(PointRootDeleted); err != nil {
		return err
	}
	return r.cfg.Propose(ctx, state.KindInstanceRebuild, state.InstanceRebuild{ID: i.ID, Generation: i.Generation}, nil)
}

// oldRootTimeout is how long a request waits for the deletion of a replaced root volume.
const oldRootTimeout = 30 * time.Second

// AwaitOldRoot waits until the root volume that a restore has replaced is deleted, which happens after the restore's reply. Until
// then the instance cannot be moved. AwaitOldRoot gives up after oldRootTimeout, and reports whether it has waited.
func (s *Service) AwaitOldRoot(ctx context.Context, i *state.Instance) bool {
	pending := i.Operation()
	if pending.Kind != state.OperationRebuild || !pending.Final {
		return false
	}
	ctx, cancel := context.WithTimeout(ctx, oldRootTimeout)
	defer cancel()
	s.cfg.Await(ctx, controller.Entities, func(view *state.View) bool {
		now, ok := view.Instance(i.ID)
		return !ok || now.Operation() != pending
	})
	return true
}

// fixRoot returns the instance after ruling out that a switch of unknown outcome still replaces its root volume.
func (r *runner) fixRoot(ctx context.Context, view *state.View, i *state.Instance) (*state.View, *state.Instance, error) {
	if pending := i.Operation(); pending.Kind != state.OperationRebuild || pending.Final || !view.Has(state.FeatureInstanceRecords) {
		return view, i, nil
	}
	body := state.InstanceRebuild{ID: i.ID, Generation: i.Generation, Abort: true}
	if err := r.cfg.Propose(ctx, state.KindInstanceRebuild, body, nil); err != nil {
		return nil, nil, err
	}
	return r.ownedRow() // the switch may have come first
}
