package instances

import (
	"context"
	"slices"
	"sync"

	"incusd/internal/host/network"
	"incusd/internal/state"
	"incusd/internal/workload/instances/spec"
)

// releaseLeases ends the DHCP leases of NICs that no longer exist: those of one instance, or of all if id is empty. It
// logs a failure, and reports whether it succeeded.
func (h *host) releaseLeases(ctx context.Context, id string) bool {
	view := h.cfg.Store.Local()
	if !view.Loaded() {
		return false
	}
	containers := sync.OnceValues(h.cfg.Runtime.Names)
	keep := func(r network.Retained) bool {
		if _, known := view.Instance(r.Container); !known { // the lease lasts as long as the container
			ids, err := containers()
			return err != nil || slices.Contains(ids, r.Container)
		}
		return id != "" && r.Container != id || hasNIC(view.View, h.cfg.Store.ID(), r)
	}
	orphans := slices.DeleteFunc(h.cfg.NICs.Retained(), keep)
	if len(orphans) == 0 {
		return true
	}
	view, err := h.cfg.ReadWithin(ctx, retryInterval) // the local view may be stale
	if err == nil {
		err = h.cfg.NICs.ReleaseLeases(slices.DeleteFunc(orphans, keep)...)
	}
	if err != nil {
		h.cfg.Log.Warn("cannot release the DHCP leases of deleted NICs; retrying", "err", err)
	}
	return err == nil
}

// hasNIC reports whether the NIC that obtained a lease is still defined on this member.
func hasNIC(view *state.View, member string, r network.Retained) bool {
	i, ok := view.Instance(r.Container)
	if !ok || i.Phase == state.InstanceDeleting || view.OwnedByOther(i, member) {
		return false
	}
	_, all := view.Expand(i)
	for name, device := range all {
		if row := view.BridgeOf(i.Project, device); row != nil && row.Name == r.Network && spec.MAC(i, name, device) == r.HWAddr {
			return true
		}
	}
	return false
}
