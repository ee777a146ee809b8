package schema

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"incusd/api"
	"incusd/internal/config/support"
)

// A key is one entry of a schema. Keys are declared in groups that say whether they work.
type key struct {
	rule
	gap support.Gap
}

type (
	options = map[string]key
	rules   = map[string]rule
)

// with merges groups of keys; later ones win.
func with(groups ...options) options {
	out := options{}
	for _, group := range groups {
		maps.Copy(out, group)
	}
	return out
}

// limited declares keys with a gap.
func limited(gap support.Gap, keys rules) options {
	out := options{}
	for name, check := range keys {
		out[name] = key{check, gap}
	}
	return out
}

func working(keys rules) options { return limited(support.Gap{}, keys) }

func ignored(reason string, keys rules) options { return limited(support.Gap{Reason: reason}, keys) }

// blocking declares keys with which a container does not start, unless they are booleans that are set to false.
func blocking(reason string, keys rules) options {
	all := blockingWhen(reason, nil, keys)
	for name, k := range all {
		if k.of("false") == nil && k.of("maybe") != nil {
			k.gap.When = func(s support.Setting) bool { return isOn(s.Value) }
			all[name] = k
		}
	}
	return all
}

func blockingWhen(reason string, when func(support.Setting) bool, keys rules) options {
	return limited(support.Gap{Reason: reason, BlocksStart: true, When: when}, keys)
}

func warnings(known options, before, after map[string]string, driver string) []string {
	return support.Warnings(before, after, driver, func(name string) support.Gap {
		k, _ := find(known, name)
		return k.gap
	})
}

// ProjectWarnings returns the warnings about a change of a project.
func ProjectWarnings(before, after map[string]string) []string {
	return warnings(projectKeys, before, after, "")
}

// groupKeys has the keys of cluster groups, which the replicated store validates.
var groupKeys = limited(support.NoVMs, rules{"instances.vm.cpu.": anything})

// GroupWarnings returns the warnings about a change of a cluster group.
func GroupWarnings(before, after map[string]string) []string {
	return warnings(groupKeys, before, after, "")
}

// InstanceWarnings returns the warnings about a change of the keys and devices of a profile or an instance. typeOf is as
// for CheckDevices, and driverOf returns the driver of a storage pool.
func InstanceWarnings(before, after api.ProfilePut, typeOf, driverOf func(name string) string) []string {
	all := warnings(instanceKeys, before.Config, after.Config, "")
	for _, name := range slices.Sorted(maps.Keys(after.Devices)) {
		if device := after.Devices[name]; !maps.Equal(device, before.Devices[name]) {
			for _, warning := range warnings(optionsOf(device, typeOf), before.Devices[name], device, driverOf(device["pool"])) {
				all = append(all, fmt.Sprintf("Device %+.80q: %s", name, warning))
			}
		}
	}
	return all
}

// BlockingKey returns the first key with which a container must not start, or "".
func BlockingKey(config map[string]string) string {
	for _, name := range slices.Sorted(maps.Keys(config)) {
		if k, _ := find(instanceKeys, name); k.blocks(config, name) {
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
		if k, ok := find(known, name); k.blocks(device, name) || !ok && !strings.HasPrefix(name, "user.") {
			return name
		}
	}
	return ""
}

func (k key) blocks(config map[string]string, name string) bool {
	return k.gap.BlocksStart && k.gap.Affects(support.Setting{Value: config[name], Config: config})
}

// Gaps returns the gap of every key, by the kind of object.
func Gaps() map[string]map[string]support.Gap {
	all := map[string]options{"project": projectKeys, "cluster group": groupKeys, "instance, profile": instanceKeys}
	for kind, known := range deviceTypes {
		all["device "+kind] = known
	}
	for kind, known := range nicTypes {
		if !slices.Contains(missingNICTypes, kind) {
			all["device nic, "+kind] = known
		}
	}
	gaps := map[string]map[string]support.Gap{}
	for object, known := range all {
		gaps[object] = map[string]support.Gap{}
		for name, k := range known {
			gaps[object][name] = k.gap
		}
	}
	return gaps
}
