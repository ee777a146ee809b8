package evacuation

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"incusd/api"
	"incusd/internal/state"
)

// An action is what an evacuation should do with an instance, before any target is considered.
type action struct {
	// kind is api.EvacuationMigrate, api.EvacuationStop or api.EvacuationForceStop.
	kind string
	// explicit says that the mode or the instance's key has asked for it, so no other action may take its place.
	explicit bool
	// reason says why an instance stops.
	reason string
}

// isMigration reports whether a mode or a value of cluster.evacuate asks for a move. All of them restart the container.
func isMigration(value string) bool { return strings.HasSuffix(value, "migrate") }

// actionFor decides from the evacuation's mode, and the instance's expanded configuration and devices.
func actionFor(mode string, config map[string]string, devices map[string]map[string]string) action {
	value, origin := mode, "the requested action is "
	if mode == "" || mode == state.ModeAuto {
		value = cmp.Or(config["cluster.evacuate"], state.ModeAuto)
		origin = "cluster.evacuate is "
	}
	switch {
	case isMigration(value):
		return action{kind: api.EvacuationMigrate, explicit: true}
	case value == api.EvacuationForceStop:
		return action{kind: api.EvacuationForceStop, explicit: true, reason: origin + value}
	case value != state.ModeAuto:
		return action{kind: api.EvacuationStop, explicit: true, reason: origin + value}
	}
	for _, name := range slices.Sorted(maps.Keys(devices)) {
		if tie := tieToHost(devices[name]); tie != "" {
			return action{kind: api.EvacuationStop, reason: fmt.Sprintf("device %q %s; cluster.evacuate=migrate overrides this", name, tie)}
		}
	}
	return action{kind: api.EvacuationMigrate}
}

// tieToHost says why a device may not be equivalent on another member; "" if it is.
func tieToHost(device map[string]string) string {
	switch kind := device["type"]; {
	case kind == "none", kind == "disk" && (device["pool"] != "" || !strings.HasPrefix(device["source"], "/")), kind == "nic" && device["network"] != "":
		return ""
	case kind == "disk":
		return fmt.Sprintf("mounts the host path %q", device["source"])
	case kind == "nic":
		return "is not on a managed network"
	default:
		return fmt.Sprintf("of type %s depends on its host", kind)
	}
}

func actionOf(view *state.View, i *state.Instance, mode string) action {
	config, devices := view.Expand(i)
	for name, device := range devices {
		if network, ok := view.Network(view.Owner(i.Project, state.ProjectFeatureNetworks), device["parent"]); ok && device["nictype"] == "bridged" {
			devices[name] = map[string]string{"type": "nic", "network": network.Name}
		}
	}
	return actionFor(mode, config, devices)
}

// AsksToStop reports whether an instance's cluster.evacuate has an evacuation stop it.
func AsksToStop(view *state.View, i *state.Instance) bool {
	a := actionOf(view, i, state.ModeAuto)
	return a.explicit && a.kind != api.EvacuationMigrate
}

// MovesOut reports whether an evacuation has instances to move, so that the member itself must perform it.
func MovesOut(view *state.View, member, mode string) bool {
	return HasOtherHosts(view) && slices.ContainsFunc(instancesOn(view, member), func(i *state.Instance) bool {
		return actionOf(view, i, mode).kind == api.EvacuationMigrate
	})
}

// MovesBack is MovesOut for a restoration.
func MovesBack(view *state.View, member, mode string) bool {
	return mode != "skip" && HasOtherHosts(view) && len(evacuatedFrom(view, member)) > 0
}

const noOtherMember = "the cluster has no other member"

// HasOtherHosts reports whether a member can have another one to move its instances to.
func HasOtherHosts(view *state.View) bool { return len(view.Hosts()) > 1 }

// instancesOn returns a member's instances in the order of their evacuation.
func instancesOn(view *state.View, member string) []*state.Instance {
	return inOrder(slices.DeleteFunc(view.InstancesOn(member), func(i *state.Instance) bool { return i.Phase == state.InstanceDeleting }))
}

// evacuatedFrom returns the instances that belong on a member, and are elsewhere.
func evacuatedFrom(view *state.View, member string) []*state.Instance {
	m, ok := view.Member(member)
	if !ok {
		return nil
	}
	return inOrder(slices.DeleteFunc(view.Instances(""), func(i *state.Instance) bool {
		return i.Config[state.EvacuationOriginKey] != m.Name || i.MemberID == member || i.Phase == state.InstanceDeleting
	}))
}

// inOrder puts running instances first, so that they get the room that there is.
func inOrder(all []*state.Instance) []*state.Instance {
	rank := map[bool]int{false: 1}
	slices.SortFunc(all, func(a, b *state.Instance) int {
		return cmp.Or(rank[a.Running]-rank[b.Running], cmp.Compare(a.Project, b.Project), cmp.Compare(a.Name, b.Name))
	})
	return all
}
