package validate

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"incusd/api"
	"incusd/internal/config/application"
	"incusd/internal/config/schema"
	"incusd/internal/host/network"
	"incusd/internal/state"
	"incusd/internal/workload/instances/spec"
)

// ForType refuses changed settings that do not fit the type of a container, which is known once it has a root volume. A system
// container may have any oci.* keys, as in earlier versions.
func ForType(view *state.View, before, after *state.Instance) error {
	if !after.IsApplication() {
		return SystemSettings(view, before, after)
	}
	old, had := view.Expand(before)
	config, has := view.Expand(after)
	for _, name := range slices.Sorted(maps.Keys(has)) {
		if err := network.CheckNICGateways(had[name], has[name]); err != nil {
			return invalidDevice(name, err)
		}
	}
	maps.DeleteFunc(config, func(key, value string) bool { return old[key] == value })
	_, err := spec.Application(application.Config{CommandIndex: new(0)}, config)
	return err
}

// SystemSettings refuses the changed variables and NIC options that a system container does not support, unless release 0.3.0 has
// accepted them.
func SystemSettings(view *state.View, before, after *state.Instance) error {
	_, had := view.Expand(before)
	_, has := view.Expand(after)
	for _, name := range slices.Sorted(maps.Keys(has)) {
		for _, key := range schema.ApplicationOptions(has[name]) {
			if has[name][key] != had[name][key] && !wasAccepted(view, after.Project, has[name], key) {
				return invalidDevice(name, spec.ApplicationOptionError(key))
			}
		}
	}
	return schema.CheckOneLineVariables(before.Config, after.Config)
}

// wasAccepted reports whether release 0.3.0 stored one of the schema.ApplicationOptions: a gateway on any bridge, and the filtered
// address of a NIC on an unmanaged bridge.
func wasAccepted(view *state.View, project string, device map[string]string, key string) bool {
	isManaged := view.BridgeOf(project, device) != nil
	family, option, _ := strings.Cut(key, ".")
	if option == "gateway" {
		return isManaged || device["nictype"] == "bridged"
	}
	isFiltered, _ := api.ParseBool(device["security."+family+"_filtering"])
	return isFiltered && !isManaged && device["nictype"] == "bridged"
}

func invalidDevice(name string, err error) error {
	return fmt.Errorf("Invalid devices: Device validation failed for %q: %w", name, err) //nolint // text of the protocol
}
