package instances

import (
	"context"
	"time"

	"incusd/internal/controller"
	"incusd/internal/state"
)

// rootSteps are the steps in which a rebuild, a restore, an image update and a refill differ. The spare is the root volume that the
// instance does not use: the new one until the switch, and the old one afterwards.
type rootSteps struct {
	// root is the ID of the new root volume.
	root string
	// record proposes the command that names root as the spare, in a pending rebuild.
	record func(context.Context) error
	// fill creates the spare. The container may still be running.
	fill func(context.Context) error
	// switchOver stops the container if necessary, and proposes the command that makes the spare the root volume.
	switchOver func(context.Context) error
}

// replaceRoot gives the instance a new root volume. After a failure or a crash, the instance has its old volume or the complete new
// one, and its row names any other; see DESIGN.md. After a success, the caller or the reconciler deletes the old volume.
func (r *runner) replaceRoot(ctx context.Context, steps rootSteps) error {
	if err := steps.record(ctx); err != nil { // nothing is written yet; the reconciler ends a rebuild that is recorded after all
		return err
	}
	admit, err := r.prepareSwitch(ctx, steps)
	if err == nil {
		defer admit() // after deleteSpare, which decides a switch of unknown outcome
		err = r.switchRoot(ctx, steps)
	}
	if err != nil {
		r.deleteSpare(ctx, steps.root)
	}
	return err
}

// prepareSwitch fills the spare, and then keeps file sessions off the old root volume until admit is called.
func (r *runner) prepareSwitch(ctx context.Context, steps rootSteps) (admit func(), err error) {
	if err := r.cfg.Failpoint.At(PointRebuildRecorded); err != nil {
		return nil, err
	}
	if err := steps.fill(ctx); err != nil {
		return nil, err
	}
	return r.sessions.closeAll(ctx, r.id)
}

func (r *runner) switchRoot(ctx context.Context, steps rootSteps) error {
	if err := steps.switchOver(ctx); err != nil {
		return err
	}
	return r.cfg.Failpoint.At(PointRebuilt)
}

// loadForReplacement returns the instance whose root volume is about to be replaced, after finishing an earlier replacement.
func (r *runner) loadForReplacement(ctx context.Context) (*state.View, *state.Instance, error) {
	view, i, err := r.loadLinearizably(ctx)
	if err != nil {
		return nil, nil, err
	}
	if err := r.checkPresent(ctx, view, i); err != nil {
		return nil, nil, err
	}
	return view, i, r.finishRebuild(ctx, view, i)
}

// deleteSpare ends the replacement whose new volume is root, even if ctx has ended. Only the row knows whether the switch has
// happened, and thus which volume is the spare. The reconciler retries a failure, and logs the cause.
func (r *runner) deleteSpare(ctx context.Context, root string) {
	ctx, cancel := cleanupContext(ctx)
	defer cancel()
	if view, i, err := r.findOwned(ctx, r.id); err == nil && (i.Root() == root || i.Operation().Volume == root) {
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
	if pending := i.Operation(); pending.Kind != state.OperationRebuild || pending.Final {
		return view, i, nil
	}
	body := state.InstanceRebuild{ID: i.ID, Generation: i.Generation, Abort: true}
	if err := r.cfg.Propose(ctx, state.KindInstanceRebuild, body, nil); err != nil {
		return nil, nil, err
	}
	return r.ownedRow() // the switch may have come first
}
