package instances

import (
	"context"
	"errors"
	"fmt"
	"strconv"

	"incusd/api"
	"incusd/internal/config/schema"
	"incusd/internal/host/runtime"
	"incusd/internal/state"
	"incusd/internal/workload/acls"
	"incusd/internal/workload/instances/idmap"
	"incusd/internal/workload/instances/spec"
	"incusd/internal/workload/instances/validate"
)

// updateAttempts is how often an update is repeated if the row changes meanwhile.
const updateAttempts = 5

// An Edit returns the new writable part of an instance, or refuses. It may be called several times.
type Edit func(current api.Instance) (api.InstancePut, error)

// PrepareUpdate prepares a change of an instance's writable part. A running container takes new limits and devices at once:
// all of them, or none. Everything else applies from its next start.
func (s *Service) PrepareUpdate(view *state.View, i *state.Instance, edit Edit, by *api.EventRequestor) (Task, error) {
	put, err := edit(Show(view, i, nil))
	switch {
	case err != nil:
		return nil, err
	case put.Restore != "": // must not count as a request to empty the configuration
		return nil, api.Errorf(api.BadRequest, "Can't call PATCH in restore mode").WithHint("restore a snapshot with PUT")
	}
	if err := validate.Profiles(view, i.Project, put.Profiles); err != nil {
		err = fmt.Errorf("Profile not found: %w", err) //nolint // text of the protocol
		return nil, err
	}
	return func(ctx context.Context, _ Progress) error {
		locked := false
		err := s.runners.do(ctx, i.ID, opUpdate, func(r *runner) (err error) {
			locked = true
			for range updateAttempts {
				if err = r.update(ctx, edit, by); !errors.Is(err, api.PreconditionFail) {
					break
				}
			}
			return err
		})
		if !locked {
			return fmt.Errorf("Failed to create instance update operation: %w", err) //nolint // text of the protocol
		}
		return err
	}, nil
}

func (r *runner) update(ctx context.Context, edit Edit, by *api.EventRequestor) error {
	view, i, err := r.loadLinearizably(ctx)
	if err != nil {
		return err
	}
	put, err := edit(Show(view, i, nil))
	if err != nil {
		return err
	}
	if put, err = interpretUpdate(view, i, put); err != nil {
		return err
	}
	_, devices := view.Expand(i)
	return r.applyUpdate(ctx, view, i, put, devices, by)
}

// applyUpdate changes the container first and the row last, because only the container can tell whether the change is possible.
// After a crash in between, the reconciler returns the container to its row. rootDevices is the argument had of prepareNewDisks.
func (r *runner) applyUpdate(
	ctx context.Context, view *state.View, i *state.Instance, put api.InstancePut, rootDevices map[string]map[string]string,
	by *api.EventRequestor,
) error {
	if err := schema.CheckMemoryLimit(i.Config, put.Config); err != nil {
		return err
	}
	if refusal := view.Tenant(by).PermitUse(i); refusal != nil { // a running container keeps some of the access that a change removes
		if err := r.checkStopped(i.ID, refusal); err != nil {
			return err
		}
	}
	if err := r.PermitRunning(view.Tenant(by), i); err != nil {
		return err
	}
	next, err := draftUpdate(view, i, put, by)
	if err != nil {
		return err
	}
	if err := view.CheckForwardTargets(i, next); err != nil { // before the container gets the address
		return err
	}
	admit, err := r.prepareNewDisks(ctx, view, i, next, rootDevices)
	if err != nil {
		return err
	}
	defer admit()
	undoResize, err := r.resize(ctx, view, i, next)
	if err != nil {
		return err
	}
	volatile := map[string]string{}
	if !r.config.isComplete(spec.DigestOf(view, next)) {
		r.config.digest = spec.Digest{} // the container is about to differ from it
		if err := r.change(ctx, view, next, spec.Changed(view, i, next), runtime.Missing{}, volatile); err != nil {
			r.undoPartialChange(ctx, err)
			return errors.Join(err, undoResize())
		}
	}
	setConfig(next, volatile)
	if err = r.cfg.Failpoint.At(PointConfigured); err == nil {
		err = r.recordUpdate(ctx, i, next, by)
	}
	if err != nil {
		r.config = appliedConfig{} // in case the rollback fails, too
		return errors.Join(err, undoResize(), r.configureFromStore(ctx))
	}
	_, had := view.Expand(i)
	if _, has := view.Expand(next); acls.DifferIn(had, has) {
		return r.cfg.ACLs.Await(ctx)
	}
	return nil
}

// draftUpdate returns the validated row that a request asks for.
func draftUpdate(view *state.View, i *state.Instance, put api.InstancePut, by *api.EventRequestor) (*state.Instance, error) {
	next := i.Clone()
	next.Description, next.Ephemeral, next.Profiles = put.Description, put.Ephemeral, put.Profiles
	next.Config, next.Devices = state.WithoutEmpty(put.Config), storedDevices(put.Devices)
	if err := idmap.Keep(i, next); err != nil {
		return nil, err
	}
	validate.KeepVolatile(i, next)
	if err := validate.Update(view, i, next, by); err != nil {
		return nil, err
	}
	if err := view.CheckProtectable(next); err != nil { // before the container gets the device
		return nil, err
	}
	if err := idmap.Assign(view, next); err != nil {
		return nil, err
	}
	_, err := spec.AssignNICs(view, next)
	return next, err
}

func (r *runner) recordUpdate(ctx context.Context, i, next *state.Instance, by *api.EventRequestor) error {
	return r.cfg.Propose(ctx, state.KindInstanceUpdate, updateOf(i, next), by)
}

func updateOf(i, next *state.Instance) state.InstanceUpdate {
	return state.InstanceUpdate{
		ID: i.ID, Generation: i.Generation, Expect: i.Hash(), Description: next.Description, Architecture: next.Architecture,
		Ephemeral: next.Ephemeral, Profiles: next.Profiles, Config: next.Config, Devices: next.Devices,
	}
}

// resize gives the root volume its new size, and returns a function that undoes that. It refuses another pool, and other
// changes to the root disk of a running container.
func (r *runner) resize(ctx context.Context, view *state.View, before, next *state.Instance) (undo func() error, err error) {
	undo = func() error { return nil }
	from, err := r.rootVolume(view, before)
	if err != nil {
		return undo, nil // this host lacks the pool, so there is nothing to resize
	}
	to, err := r.updatedRoot(view, from, next)
	if err != nil {
		return undo, err
	}
	_, oldDevices := view.Expand(before)
	_, newDevices := view.Expand(next)
	if !spec.SameRootDisk(oldDevices[from.device], newDevices[to.device]) {
		refusal := api.Errorf(api.BadRequest, "Cannot apply changes to root disk device %q while the instance is running", to.device)
		if err := r.checkStopped(r.id, refusal.WithHint("stop it first: incus stop %s", commandTarget(next))); err != nil {
			return undo, err
		}
	}
	if from.volume.Config["size"] == to.volume.Config["size"] {
		return undo, nil
	}
	if view.LacksData(before.ID) { // the refill creates the volume with the new size
		return undo, nil
	}
	if from.volume.Config["size"] == "" { // it has the pool's default, or none
		if _, total, err := r.cfg.Volumes.VolumeUsage(ctx, from.pool, from.volume); err == nil {
			from.volume.Config["size"] = strconv.FormatInt(total, 10)
		}
	}
	undo = func() error { return r.cfg.Volumes.ResizeVolume(context.WithoutCancel(ctx), from.pool, from.volume) }
	return undo, r.cfg.Volumes.ResizeVolume(ctx, to.pool, to.volume)
}

// updatedRoot returns the root volume of an updated row, which must be in the pool of its current one.
func (h *host) updatedRoot(view *state.View, current rootVolume, next *state.Instance) (rootVolume, error) {
	root, err := h.rootVolume(view, next)
	switch {
	case err != nil:
		return root, fmt.Errorf("Invalid root disk device: %w", err) //nolint // text of the protocol
	case root.pool.Name != current.pool.Name:
		return root, api.Errorf(api.BadRequest, "Cannot update root disk device pool name to %q", root.pool.Name)
	}
	return root, nil
}
