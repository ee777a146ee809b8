package instances

import (
	"cmp"
	"fmt"
	"maps"
	"net"
	"slices"

	"incusd/internal/instances/spec"
	"incusd/internal/state"
)

// CheckTakeover reports why this host could not start another member's instance: it lacks LXC, a network or a parent interface.
func (s *Service) CheckTakeover(view *state.View, id string) error {
	i, ok := view.Instance(id)
	if !ok {
		return errNotFound()
	}
	_, devices := view.Expand(i)
	for _, name := range slices.Sorted(maps.Keys(devices)) {
		parent := devices[name]["parent"]
		if _, managed := view.Network(view.Owner(i.Project, state.FeatureNetworks), parent); parent == "" || managed || !spec.IsAttachedNIC(devices[name]) {
			continue
		}
		if _, err := net.InterfaceByName(parent); err != nil {
			return fmt.Errorf("it lacks the parent %q of NIC %q", parent, name)
		}
	}
	return cmp.Or(checkNetworksOn(view, i, s.cfg.Store.ID()), s.cfg.Runtime.Check())
}
