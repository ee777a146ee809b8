package schema

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"incusd/api"
	"incusd/internal/config/keys"
	"incusd/internal/config/support"
)

// ignored declares keys without effect.
func ignored(reason string, tables ...keys.Table) keys.Table {
	return keys.WithGap(support.Gap{Reason: reason}, tables...)
}

// blocking declares keys with which a container does not start, unless they are booleans that are set to false.
func blocking(reason string, tables ...keys.Table) keys.Table {
	all := keys.WithGap(blocksWhen(reason, nil), tables...)
	for i, k := range all {
		if k.Kind == keys.KindBool {
			all[i].Gap.When = func(s support.Setting) bool { return isOn(s.Value) }
		}
	}
	return all
}

// blocksWhen returns the gap of a key that keeps a container from starting under a condition.
func blocksWhen(reason string, when func(support.Setting) bool) support.Gap {
	return support.Gap{Reason: reason, BlocksStart: true, When: when}
}

// ProjectWarnings returns the warnings about a change of a project.
func ProjectWarnings(before, after map[string]string) []string {
	return support.Warnings(before, after, "", projectKeys.GapOf)
}

// groupKeys has the keys of cluster groups, which the replicated store validates.
var groupKeys = keys.WithGap(support.NoVMs, keys.Of(keys.String, "instances.vm.cpu.*"))

// GroupWarnings returns the warnings about a change of a cluster group.
func GroupWarnings(before, after map[string]string) []string {
	return support.Warnings(before, after, "", groupKeys.GapOf)
}

// InstanceWarnings returns the warnings about a change of the keys and devices of a profile or an instance. typeOf is as
// for CheckDevices, and driverOf returns the driver of a storage pool.
func InstanceWarnings(before, after api.ProfilePut, typeOf, driverOf func(name string) string) []string {
	all := support.Warnings(before.Config, after.Config, "", instanceKeys.GapOf)
	for _, name := range slices.Sorted(maps.Keys(after.Devices)) {
		if device := after.Devices[name]; !maps.Equal(device, before.Devices[name]) {
			gapOf := optionsOf(device, typeOf).GapOf
			for _, warning := range support.Warnings(before.Devices[name], device, driverOf(device["pool"]), gapOf) {
				all = append(all, fmt.Sprintf("Device %+.80q: %s", name, warning))
			}
		}
	}
	return all
}

// ApplicationOptions returns the options of a NIC that only an application container supports: gateways, and addresses in CIDR form.
func ApplicationOptions(device map[string]string) (all []string) {
	if device["type"] != "nic" || slices.Contains([]string{"ipvlan", "routed"}, device["nictype"]) { // Incus applies theirs to any container
		return nil
	}
	for _, family := range []string{"ipv4", "ipv6"} {
		if strings.Contains(device[family+".address"], "/") {
			all = append(all, family+".address")
		}
		if device[family+".gateway"] != "" {
			all = append(all, family+".gateway")
		}
	}
	return all
}

// SystemNICWarnings returns the warnings about the ApplicationOptions that a change gives to the devices of a system container.
func SystemNICWarnings(before, after map[string]api.ConfigMap) (all []string) {
	for _, name := range slices.Sorted(maps.Keys(after)) {
		for _, key := range ApplicationOptions(after[name]) {
			if after[name][key] == before[name][key] {
				continue
			}
			format := "Device %+.80q: a CIDR value for %q is only supported on application containers"
			if strings.HasSuffix(key, ".gateway") {
				format = "Device %+.80q: %q prevents a system container from starting"
			}
			all = append(all, fmt.Sprintf(format, name, key))
		}
	}
	return all
}

// BlockingKey returns the first key with which a container must not start, or "".
func BlockingKey(config map[string]string) string {
	for _, name := range slices.Sorted(maps.Keys(config)) {
		if blocks(instanceKeys.GapOf(name), config, name) {
			return name
		}
	}
	return ""
}

// BlockingOption returns the first option with which a device must not be attached, or "". That includes unknown options,
// which the first release did not reject.
func BlockingOption(device map[string]string) string {
	known := deviceTypes[device["type"]]
	if device["type"] == "nic" {
		known = allNICOptions
	}
	for _, name := range append([]string{"type"}, slices.Sorted(maps.Keys(device))...) {
		if k, ok := known.Find(name); blocks(k.Gap, device, name) || !ok && !strings.HasPrefix(name, "user.") {
			return name
		}
	}
	return ""
}

func blocks(gap support.Gap, config map[string]string, name string) bool {
	return gap.BlocksStart && gap.Affects(support.Setting{Value: config[name], Config: config})
}

// Tables returns the keys of each kind of object, for the reference pages.
func Tables() map[string]keys.Table {
	all := map[string]keys.Table{"project": projectKeys, "cluster group": groupKeys, "instance, profile": instanceKeys}
	for kind, known := range deviceTypes {
		all["device "+kind] = known
	}
	for kind, known := range nicTypes {
		switch {
		case slices.Contains(missingNICTypes, kind):
		case kind == "p2p": // no type of managed network has such NICs
			all["device nic, "+kind] = known
		default:
			all["device nic, "+kind] = slices.Concat(known, managedOptions)
		}
	}
	return all
}
