package schema

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"incusd/api"
	"incusd/internal/config/keys"
)

// CheckDevices checks what a change does to the devices of a profile, by name. typeOf returns the type of a managed
// network, or "" if there is no network of that name. CheckDevices fails with api.BadRequest.
func CheckDevices(before, after map[string]api.ConfigMap, typeOf func(network string) string) error {
	roots, paths := 0, map[string]string{}
	for _, name := range slices.Sorted(maps.Keys(after)) {
		if err := api.ValidateName(name); err != nil {
			return api.Errorf(api.BadRequest, "Invalid device name %q: %v", name, err)
		}
		if err := checkDevice(before[name], after[name], typeOf); err != nil {
			return api.Errorf(api.BadRequest, "Device validation failed for %q: %v", name, err).WithHint("%s", valueHint(err, ""))
		}
		path := after[name]["path"]
		switch other, taken := paths[path]; {
		case after[name]["type"] != "disk" || path == "":
			continue
		case path == "/":
			roots++
		case taken && !(maps.Equal(before[name], after[name]) && maps.Equal(before[other], after[other])):
			return api.Errorf(api.BadRequest,
				"Device validation failed for %q: More than one disk device uses the same path %q (also used by %q)", name, path, other)
		}
		paths[path] = name
	}
	if roots > 1 {
		return api.Errorf(api.BadRequest, "Device validation failed: only one root disk is allowed, found %d", roots)
	}
	return nil
}

func checkDevice(before, after map[string]string, typeOf func(network string) string) error {
	kind := after["type"]
	_, ok := deviceTypes[kind]
	switch {
	case kind == "":
		return fmt.Errorf("Missing device type; expected one of %s", names(deviceTypes))
	case !ok:
		return fmt.Errorf("Unsupported device type %q; expected one of %s", kind, names(deviceTypes))
	}
	// An unchanged device is not checked, since an earlier version may have accepted it.
	if complete := combined[kind]; complete != nil && !maps.Equal(before, after) {
		if err := complete(after); err != nil {
			return err
		}
	}
	if before["type"] != kind || before["nictype"] != after["nictype"] {
		// The options of the old type may be unset, but an unchanged one may mean something else, and is checked again.
		after = maps.Clone(after)
		maps.DeleteFunc(after, func(option, value string) bool { return value == "" && before[option] != "" })
		before = nil
	}
	return checkOptions(optionsOf(after, typeOf), before, after)
}

// optionsOf returns the options that a device may have.
func optionsOf(device map[string]string, typeOf func(network string) string) keys.Table {
	switch {
	case device["type"] != "nic":
		return deviceTypes[device["type"]]
	case device["network"] != "":
		return managed(typeOf(device["network"]))
	}
	return slices.Concat(deviceTypes["nic"], nicTypes[device["nictype"]])
}

// managed returns the options of a NIC on a managed network of that type. For an unknown network it returns the options
// of all types, since the replicated store refuses the network later.
func managed(network string) keys.Table {
	known := slices.Concat(managedOptions, nicTypes[nicTypeOf[network]])
	if network == "" {
		known = slices.Concat(known, nicTypes["ovn"], nicTypes["sriov"], nicTypes["macvlan"], onNetwork)
	}
	if network != "physical" {
		known = append(known, notWithNetwork("mtu"))
	}
	return append(known, notWithNetwork("nictype"), notWithNetwork("parent"))
}

// notWithNetwork declares an option that a managed network sets for its NICs.
func notWithNetwork(option string) keys.Key {
	return keys.New(option, keys.Checked("", func(string) error {
		return fmt.Errorf("Cannot use %q property in conjunction with %q property", option, "network")
	}), "", "")
}

func checkOptions(known keys.Table, before, after map[string]string) error {
	for _, option := range changed(before, after) {
		k, ok := known.Find(option)
		switch {
		case option == "type" || strings.HasPrefix(option, "user."):
			continue
		case !ok:
			return fmt.Errorf("Invalid device option %q", option)
		}
		if _, err := k.Check(after[option], keys.ForInstance); err != nil {
			return fmt.Errorf("Invalid value for device option %q: %w", option, err)
		}
	}
	return nil
}

func names(known map[string]keys.Table) string {
	return strings.Join(slices.Sorted(maps.Keys(known)), ", ")
}
