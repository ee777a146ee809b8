package instances

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strconv"

	"incusd/api"
	"incusd/internal/instances/idmap"
	"incusd/internal/instances/spec"
	"incusd/internal/instances/validate"
	"incusd/internal/raftstore"
	"incusd/internal/runtime"
	"incusd/internal/state"
)

// changeTries is how often Update looks again if something else has changed the instance meanwhile.
const changeTries = 5

// Update changes the writable part of an instance. change gets the instance as it is, and may refuse. Limits and
// disks of a running container change at once: all of them or, with the cause, none. What else concerns the container
// counts from its next start.
func (s *Service) Update(ctx context.Context, id string, change func(api.Instance) (api.InstancePut, error), by *api.EventRequestor) error {
	end, err := s.begin(id, "update")
	if err != nil {
		return fmt.Errorf("Failed to create instance update operation: %w", err) //nolint // text of the protocol
	}
	defer end()
	for range changeTries {
		if err = s.update(ctx, id, change, by); !errors.Is(err, api.PreconditionFail) {
			return err
		}
	}
	return err
}

func (s *Service) update(ctx context.Context, id string, change func(api.Instance) (api.InstancePut, error), by *api.EventRequestor) error {
	defer s.adapted.locks.Lock(id)()
	view, i, err := s.find(ctx, id)
	if err != nil {
		return err
	}
	put, err := change(Show(view, i, nil))
	if err != nil {
		return err
	}
	next := i.Clone()
	next.Description, next.Ephemeral, next.Profiles = put.Description, put.Ephemeral, put.Profiles
	next.Config, next.Devices = set(put.Config), rows(put.Devices)
	if err := idmap.Keep(i, next); err != nil {
		return err
	}
	validate.KeepVolatile(i, next)
	if err := cmp.Or(validate.PermitVolatile(view.View, i, next), validate.Config(view.View, i, next)); err != nil {
		return err
	}
	if err := view.PermitInstance(i, next); err != nil { // before the machine does any of it
		return err
	}
	if err := validate.NICConflicts(view.View, i, next); err != nil {
		return err
	}
	changed := spec.Changed(view.View, i, next)
	if err := validate.Sources(view.View, changed, next); err != nil {
		return err
	}
	if err := idmap.Assign(view.View, next); err != nil {
		return err
	}
	if _, err := spec.AssignNICs(view.View, next); err != nil {
		return err
	}
	back, err := s.resize(ctx, view, i, next)
	if err != nil {
		return err
	}
	volatile := map[string]string{}
	if err := s.adapt(ctx, view, next, changed, runtime.Missing{}, volatile); err != nil {
		return errors.Join(err, back())
	}
	setVolatile(next, volatile)
	if err = s.reach(PointAdapted); err == nil {
		err = s.propose(ctx, state.KindInstanceUpdate, state.InstanceUpdate{
			ID: i.ID, Generation: i.Generation, Expect: i.Hash(), Description: next.Description, Architecture: next.Architecture, Ephemeral: next.Ephemeral,
			Profiles: next.Profiles, Config: next.Config, Devices: next.Devices,
		}, by)
	}
	if err != nil {
		err = errors.Join(err, back(), s.adaptToRow(ctx, id))
	}
	return err
}

// resize gives the files of an instance their new size, and returns what takes that back. The files cannot go to another
// pool. Nothing else can change about the root disk of a container that runs.
func (s *Service) resize(ctx context.Context, view *raftstore.View, before, next *state.Instance) (back func() error, err error) {
	back = func() error { return nil }
	device, from, old, errOld := s.root(view, before)
	name, to, root, err := s.root(view, next)
	switch {
	case errOld != nil:
		return back, nil // the pool is not there on this machine: nothing can be resized
	case err != nil:
		return back, fmt.Errorf("Invalid root disk device: %w", err) //nolint // text of the protocol
	case from.Name != to.Name:
		return back, api.Errorf(api.BadRequest, "Cannot update root disk device pool name to %q", to.Name)
	}
	now, err := s.cfg.Runtime.State(nameOf(next))
	if err != nil {
		return back, err
	}
	_, had := view.Expand(before)
	_, has := view.Expand(next)
	if now.Status != api.Stopped && !spec.SameRootDisk(had[device], has[name]) {
		return back, api.Errorf(api.BadRequest, "Cannot apply changes to root disk device %q while the instance is running", name).WithHint("stop it first: incus stop %s", next.Name)
	}
	if old.Size == root.Size {
		return back, nil
	}
	if old.Size == "" { // it has that of the pool, or none
		if _, total, err := s.cfg.Roots.RootUsage(ctx, from, old); err == nil {
			old.Size = strconv.FormatInt(total, 10)
		}
	}
	back = func() error { return s.cfg.Roots.ResizeRoot(context.WithoutCancel(ctx), from, old) }
	return back, s.cfg.Roots.ResizeRoot(ctx, to, root)
}

// Rename gives a stopped instance another name.
func (s *Service) Rename(ctx context.Context, id, name string, by *api.EventRequestor) error {
	end, err := s.begin(id, "rename")
	if err != nil {
		return err
	}
	defer end()
	return s.propose(ctx, state.KindInstanceRename, state.InstanceRename{ID: id, Name: name}, by)
}
