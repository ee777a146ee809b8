package instances

import (
	"context"
	"errors"
	"slices"

	"incusd/internal/instances/spec"
	"incusd/internal/network"
	"incusd/internal/raftstore"
	"incusd/internal/state"
)

// releaseLeases ends the DHCP leases of NICs that no longer exist: those of one instance, or of all if id is empty. It
// logs a failure, and reports whether it succeeded.
func (s *Service) releaseLeases(ctx context.Context, id string) bool {
	view := s.cfg.Store.Local()
	if view == nil {
		return false
	}
	keep := func(r network.Retained) bool { return id != "" && r.Container != id || hasNIC(view, r) }
	orphans := slices.DeleteFunc(s.cfg.NICs.Retained(), keep)
	if len(orphans) == 0 {
		return true
	}
	ctx, cancel := context.WithTimeout(ctx, retryTime)
	defer cancel()
	view, err := s.cfg.Store.Read(ctx) // the local view may be stale
	if err == nil {
		for _, r := range slices.DeleteFunc(orphans, keep) {
			err = errors.Join(err, s.cfg.NICs.ReleaseLeases(r))
		}
	}
	if err != nil {
		s.cfg.Log.Warn("cannot release the DHCP leases of deleted NICs; retrying", "err", err)
	}
	return err == nil
}

// hasNIC reports whether the NIC that obtained a lease is still defined.
func hasNIC(view *raftstore.View, r network.Retained) bool {
	i, ok := view.Instance(r.Container)
	if !ok || i.Phase == state.InstanceDeleting {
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
