package forwards

import (
	"fmt"
	"slices"

	"incusd/api"
	"incusd/internal/collect"
	"incusd/internal/state"
)

// isDead reports whether a target on an overlay is the address of an instance or NIC that was deleted, and is still unused. The
// forward keeps such a target, because a restore of the instance takes the address again.
func isDead(view *state.View, f *state.Forward, target string) bool {
	network, ok := view.Entity(f.NetworkID)
	if !ok || !network.IsOverlay() || f.Reserved[target] == "" {
		return false
	}
	_, isUsed := view.EndpointWith(f.NetworkID, target)
	return !isUsed
}

// describeTargets sets the fields of out that say where the targets of f lead.
func describeTargets(view *state.View, f *state.Forward, out *api.NetworkForward) {
	for _, target := range f.Targets() {
		if i, ok := instanceAt(view, f.NetworkID, target); ok {
			collect.Put(&out.TargetInstances, target.String(), i.URL())
		} else if isDead(view, f, target.String()) && !slices.Contains(out.DeadTargets, target.String()) {
			out.DeadTargets = append(out.DeadTargets, target.String())
		}
	}
}

// replaceDeadPorts removes from next the stored port specifications with a dead target whose listen ports a new one asks for. It
// returns a warning for each.
func replaceDeadPorts(view *state.View, stored, next *state.Forward) (warnings []string) {
	added := collect.Filter(next.Ports, func(p api.NetworkForwardPort) bool { return !slices.Contains(stored.Ports, p) })
	next.Ports = slices.DeleteFunc(next.Ports, func(old api.NetworkForwardPort) bool {
		isWanted := slices.ContainsFunc(added, func(p api.NetworkForwardPort) bool { return sharePort(old, p) })
		if !isWanted || !slices.Contains(stored.Ports, old) || !isDead(view, stored, old.TargetAddress) {
			return false
		}
		warnings = append(warnings, fmt.Sprintf("The entry for %s port %s was replaced, since no instance has its target %s any more",
			old.Protocol, old.ListenPort, old.TargetAddress))
		return true
	})
	return warnings
}

// sharePort reports whether two port specifications have a listen port in common. An invalid one has none.
func sharePort(a, b api.NetworkForwardPort) bool {
	first, _ := api.ParsePorts(a.ListenPort)
	second, _ := api.ParsePorts(b.ListenPort)
	_, isShared := first.Common(second)
	return isShared && a.Protocol == b.Protocol
}
