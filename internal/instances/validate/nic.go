package validate

import (
	"fmt"
	"log/slog"
	"maps"
	"net"
	"net/http"
	"slices"
	"strings"

	"incusd/api"
	"incusd/internal/instances/spec"
	"incusd/internal/network"
	"incusd/internal/state"
)

// checkNICs refuses new or changed NICs that do not fit their networks or each other.
func checkNICs(view *state.View, before, after *state.Instance) error {
	_, had := view.Expand(before)
	_, all := view.Expand(after)
	names := map[string]bool{}
	for _, name := range slices.Sorted(maps.Keys(all)) {
		device := all[name]
		if device["type"] != "nic" {
			continue
		}
		if inside := device["name"]; inside != "" && names[inside] {
			return api.Errorf(api.BadRequest, "Invalid expanded devices: Device validation failed for %q: Invalid value for device option %q: Duplicate NIC name detected %q", name, "name", inside)
		} else if inside != "" {
			names[inside] = true
		}
		if maps.Equal(device, had[name]) {
			continue
		}
		if err := checkNIC(view, after, name, had[name], device); err != nil {
			return fmt.Errorf("Invalid devices: Device validation failed for %q: %w", name, err) //nolint // text of the protocol
		}
	}
	return nil
}

// checkNIC refuses a new or changed NIC that does not fit its network. before is nil for a new one.
func checkNIC(view *state.View, i *state.Instance, name string, before, device map[string]string) error {
	if err := checkAddresses(view, i, name, before, device); err != nil {
		return err
	}
	bridge := view.BridgeOf(i.Project, device)
	if !hasDNSRecords(bridge) || segment(view, i, before) == segment(view, i, device) {
		return nil
	}
	for _, other := range spec.NICsOn(view, i, bridge) {
		if other != name {
			return errTaken("Instance DNS name %q conflict between %q and %q because both are connected to same network", strings.ToLower(i.Name), name, other).
				WithHint("use another network, or turn its DNS records off: incus network set %s dns.mode=none", bridge.Name)
		}
	}
	return nil
}

// hasDNSRecords reports whether a bridge, which may be nil, publishes the names of instances.
func hasDNSRecords(bridge *state.Entity) bool {
	return bridge != nil && bridge.Config["dns.mode"] != "none"
}

// checkAddresses refuses a NIC whose network does not exist or cannot assign its static addresses.
func checkAddresses(view *state.View, i *state.Instance, name string, before, device map[string]string) error {
	if row := view.BridgeOf(i.Project, device); row != nil {
		return network.CheckNICAddresses(&network.Network{Name: row.Name, Type: row.Type, Config: row.Config}, before, device)
	}
	if device["network"] == "" {
		return network.CheckNICAddresses(nil, before, device)
	}
	_, err := spec.NetworkOf(view, i, name, device)
	return err
}

// NICAtStart validates a NIC at the start of its instance, since the network and other instances may have changed.
//
// Earlier versions checked neither the addresses nor the DNS name of a NIC with parent=. To keep such instances
// startable, an unusable address is only logged, and the name is checked only at the first start.
func NICAtStart(view *state.View, i *state.Instance, name string, device map[string]string, log *slog.Logger) error {
	if err := checkAddresses(view, i, name, nil, device); err != nil && device["network"] != "" {
		return err
	} else if err != nil {
		log.Warn("the static address of a NIC is not assigned", "instance", i.Name, "project", i.Project, "device", name, "err", err)
	}
	return checkConflict(view, i, name, device, i.LastUsedAt.IsZero())
}

// checkConflicts refuses new or changed NICs whose DNS name or address another NIC uses.
func checkConflicts(view *state.View, before, after *state.Instance) error {
	_, had := view.Expand(before)
	_, all := view.Expand(after)
	for _, name := range slices.Sorted(maps.Keys(all)) {
		if all[name]["type"] != "nic" || maps.Equal(all[name], had[name]) {
			continue
		}
		joins := segment(view, before, had[name]) != segment(view, after, all[name])
		if err := checkConflict(view, after, name, all[name], joins); err != nil {
			return fmt.Errorf("Invalid devices: Device validation failed for %q: %w", name, err) //nolint // text of the protocol
		}
	}
	return nil
}

// checkConflict refuses a NIC whose DNS name or address another NIC uses on the same network of this member. joins says
// that the NIC is new on the network; otherwise a shared DNS name is tolerated if one of the two uses parent=.
func checkConflict(view *state.View, i *state.Instance, name string, device map[string]string, joins bool) error {
	on := segment(view, i, device)
	if on == "" {
		return nil
	}
	named := hasDNSRecords(view.BridgeOf(i.Project, device))
	for _, other := range view.InstancesOn(i.MemberID) {
		if other.Phase == state.InstanceDeleting {
			continue
		}
		if other.ID == i.ID {
			other = i
		}
		_, devices := view.Expand(other)
		for _, key := range slices.Sorted(maps.Keys(devices)) {
			if devices[key]["type"] != "nic" || segment(view, other, devices[key]) != on || other.ID == i.ID && key == name {
				continue
			}
			strict := joins || device["network"] != "" && devices[key]["network"] != ""
			if named && strict && other.ID != i.ID && strings.EqualFold(i.Name, other.Name) {
				return errTaken("Instance DNS name %q already used on network", strings.ToLower(i.Name)).
					WithHint("the instance of that name in the project %s has it; rename one of them", other.Project)
			}
			if err := conflict(i, name, device, other, key, devices[key]); err != nil {
				return err
			}
		}
	}
	return nil
}

// segment names the bridge or host interface that a NIC is connected to; "" if no other NIC can share it.
func segment(view *state.View, i *state.Instance, device map[string]string) string {
	if bridge := view.BridgeOf(i.Project, device); bridge != nil {
		return bridge.Name
	}
	if device["network"] != "" {
		return view.Owner(i.Project, state.FeatureNetworks) + "/" + device["network"]
	}
	if device["nictype"] == "p2p" || device["parent"] == "" {
		return ""
	}
	return device["parent"]
}

func conflict(i *state.Instance, name string, device map[string]string, other *state.Instance, otherName string, otherDevice map[string]string) error {
	mac := spec.MAC(i, name, device)
	if mac != "" && strings.EqualFold(mac, spec.MAC(other, otherName, otherDevice)) {
		return errTaken("MAC address %q already defined on another NIC", mac).WithHint("that is %s of %s", otherName, other.Name)
	}
	for _, key := range []string{"ipv4.address", "ipv6.address"} {
		ip := net.ParseIP(device[key])
		if ip != nil && ip.Equal(net.ParseIP(otherDevice[key])) {
			return errTaken("IP address %q already defined on another NIC", device[key]).WithHint("that is %s of %s", otherName, other.Name)
		}
	}
	return nil
}

// errTaken is the error for a name or address in use. Its reason is not api.Conflict, which tells clients to retry.
func errTaken(format string, args ...any) *api.Error {
	return api.Errorf(api.BadRequest, format, args...).WithCode(http.StatusConflict)
}
