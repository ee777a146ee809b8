package instances

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"incusd/api"
	"incusd/internal/state"
)

// UnknownContainers returns the IDs of the containers on this host, running or not, that have no row in view. They are
// left alone until their row appears or Discard removes them.
func (s *Service) UnknownContainers(view *state.View) ([]string, error) {
	ids, err := s.cfg.Runtime.Names()
	return slices.DeleteFunc(ids, func(id string) bool {
		_, known := view.Instance(id)
		return known
	}), err
}

// Discard kills containers that have no row, and removes their NICs, leases and runtime files, but no volume. It is for an
// administrator's explicit request, such as a reset. It skips an ID that has a row in the local view, and is idempotent.
func (s *Service) Discard(ctx context.Context, ids []string) (err error) {
	for _, id := range ids {
		err = errors.Join(err, s.runners.do(ctx, id, opDiscard, func(r *runner) error {
			if _, known := s.cfg.Store.Local().Instance(id); known {
				return nil
			}
			s.cfg.Log.Info("discarding a container", "id", id)
			if err := r.removeContainer(ctx); err != nil {
				return fmt.Errorf("discard container %s: %w", id, err)
			}
			return nil
		}))
	}
	return err
}

// hasRun reports whether a container has been started on this host, and not been removed since.
func (h *host) hasRun(id string) (bool, error) {
	ids, err := h.cfg.Runtime.Names()
	return slices.Contains(ids, id), err
}

// checkPresent refuses an instance without an owner unless this host has its running container or its root volume.
// Otherwise the container may be running on a server that has not returned to the cluster.
func (h *host) checkPresent(ctx context.Context, view *state.View, i *state.Instance) error {
	if i.MemberID == h.cfg.Store.ID() {
		return nil
	}
	if status, err := h.status(i.ID); err != nil || isActive(status) {
		return err
	}
	if _, err := h.mountRoot(ctx, view, i); err != nil {
		return errOwnerAbsent(view, i)
	}
	return nil
}

// checkReadable refuses to export or back up an instance while it or one of its volumes lacks data.
func (h *host) checkReadable(ctx context.Context, view *state.View, i *state.Instance) error {
	if err := view.CheckData(i.ID); err != nil {
		return err
	}
	return h.checkPresent(ctx, view, i)
}

func errOwnerAbsent(view *state.View, i *state.Instance) error {
	rejoin := "return that server to the cluster"
	name := view.MemberName(i.MemberID)
	if _, isReused := view.MemberByName(name); name != "" && !isReused {
		rejoin = state.ReturnHint(name)
	}
	return api.Errorf(api.NotOwner, "Instance %q is on a server that is not a cluster member, and may still be running there", i.Name).
		WithHint("%s. If its disk is lost, restore the data with \"incus backup restore --missing\" or \"incus import FILE %s\", "+
			"or drop only the record: incus delete --forget %[2]s", rejoin, commandTarget(i))
}
