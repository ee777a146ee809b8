// Package validate checks the configuration that a client sends for an instance, beyond what the schema and the
// replicated command check: whether its disks and NICs fit the pools, the networks, this host and the other instances.
package validate

import (
	"cmp"
	"fmt"
	"maps"
	"slices"

	"incusd/api"
	"incusd/internal/config/schema"
	"incusd/internal/state"
	"incusd/internal/workload/instances/idmap"
	"incusd/internal/workload/instances/spec"
)

// Config validates the keys and devices that differ between before and after.
func Config(view *state.View, before, after *state.Instance) error {
	if err := checkCounts(after); err != nil {
		return err
	}
	if err := schema.CheckInstance(before.Config, after.Config); err != nil {
		if before.ID != "" {
			err = fmt.Errorf("Invalid config: %w", err) //nolint // text of the protocol
		}
		return err
	}
	expandedBefore, _ := view.Expand(before)
	expanded, _ := view.Expand(after)
	if err := schema.CheckCredentials(expandedBefore, expanded); err != nil {
		return err
	}
	if err := idmap.CheckChange(expandedBefore, expanded); err != nil {
		return err
	}
	if err := view.CheckBackupKeys(before.Config, after.Config, before.ID == ""); err != nil {
		return err
	}
	if err := view.CheckDiskOptions(state.APIDevices(after.Devices)); err != nil {
		return err
	}
	err := schema.CheckDevices(state.APIDevices(before.Devices), state.APIDevices(after.Devices), view.NetworkTypes(after.Project))
	if err != nil {
		return fmt.Errorf("Invalid devices: %w", err) //nolint // text of the protocol
	}
	if err := cmp.Or(checkDisks(view, before, after), checkProxies(view, before, after)); err != nil {
		return err
	}
	return checkNICs(view, before, after)
}

// checkCounts refuses more devices or keys than the replicated command accepts, before any work is spent on them.
func checkCounts(i *state.Instance) error {
	if n := len(i.Devices); n > state.MaxDevices {
		return api.Errorf(api.TooLarge, "The instance has %d devices, the limit is %d", n, state.MaxDevices)
	}
	if n := len(i.Config); n > state.MaxConfigKeys {
		return api.Errorf(api.TooLarge, "The instance has %d configuration keys, the limit is %d", n, state.MaxConfigKeys)
	}
	return nil
}

// Bounds refuses settings that no instance can have had, for those that are stored without validation.
func Bounds(i *state.Instance) error {
	if n := len(i.Profiles); n > state.MaxProfiles {
		return api.Errorf(api.TooLarge, "The instance has %d profiles, the limit is %d", n, state.MaxProfiles)
	}
	if slices.Contains(i.Profiles, "") {
		return api.Errorf(api.BadRequest, "The instance has a profile without a name")
	}
	return checkCounts(i)
}

// Update validates the change of an existing instance, before the host does any of it.
func Update(view *state.View, before, after *state.Instance, by *api.EventRequestor) error {
	if err := checkCounts(after); err != nil {
		return err
	}
	if err := view.Tenant(by).PermitNames(before, after); err != nil {
		return err
	}
	if err := cmp.Or(permitVolatile(view, before, after, by), Config(view, before, after), ForType(view, before, after)); err != nil {
		return err
	}
	if err := view.PermitInstance(before, after); err != nil {
		return err
	}
	if err := view.Tenant(by).PermitSettings(before, after); err != nil {
		return err
	}
	return ChangedDevices(view, before, after)
}

// ChangedDevices refuses changed NICs that conflict with others, and changed disks without a source on this host.
func ChangedDevices(view *state.View, before, after *state.Instance) error {
	if err := checkConflicts(view, before, after); err != nil {
		return err
	}
	return checkSources(view, spec.Changed(view, before, after), after)
}

// checkSources refuses changed disks whose sources do not exist on this host.
func checkSources(view *state.View, changed func(device string) bool, next *state.Instance) error {
	_, all := view.Expand(next)
	for _, name := range slices.Sorted(maps.Keys(all)) {
		if err := spec.CheckSource(view, next, name, all[name]); err != nil && changed(name) {
			return DeviceError(name, err)
		}
	}
	return nil
}

// Profiles refuses profiles that do not exist or are listed twice.
func Profiles(view *state.View, project string, profiles []string) error {
	owner := view.Owner(project, state.ProjectFeatureProfiles)
	listed := map[string]bool{}
	for _, name := range profiles {
		if listed[name] {
			return api.Errorf(api.BadRequest, "Duplicate profile found in request")
		}
		listed[name] = true
		if _, ok := view.Profile(owner, name); !ok {
			return api.Errorf(api.NotFound, "Requested profile %q doesn't exist", name).WithHint("see incus profile list")
		}
	}
	return nil
}

// Name refuses an invalid or taken instance name.
func Name(view *state.View, project, name string) error {
	if err := api.ValidateInstanceName(name); err != nil {
		return err
	}
	if _, taken := view.InstanceNamed(project, name); taken {
		return api.Errorf(api.Conflict, "Instance %q already exists", name).WithHint("choose another name, or rename that instance: incus rename %s NEW-NAME", name)
	}
	return nil
}

// DeviceError wraps the reason why a device cannot be added.
func DeviceError(device string, err error) error {
	return fmt.Errorf("Failed add validation for device %q: %w", device, err) //nolint // text of the protocol
}
