package validate

import (
	"fmt"
	"maps"
	"slices"

	"incusd/internal/config/application"
	"incusd/internal/state"
	"incusd/internal/workload/instances/spec"
)

// ForType refuses changed settings that do not fit the type of a container, which is known once it has a root volume. A system
// container may have any oci.* keys, as in earlier versions.
func ForType(view *state.View, before, after *state.Instance) error {
	old, had := view.Expand(before)
	config, has := view.Expand(after)
	if after.IsApplication() {
		maps.DeleteFunc(config, func(key, value string) bool { return old[key] == value })
		_, err := spec.Application(application.Config{}, config)
		return err
	}
	for _, name := range slices.Sorted(maps.Keys(has)) {
		takesOptions := slices.Contains([]string{"ipvlan", "routed"}, has[name]["nictype"]) // in Incus; here they cannot be attached
		if has[name]["type"] != "nic" || maps.Equal(had[name], has[name]) || takesOptions {
			continue
		}
		if err := spec.CheckSystemNIC(has[name]); err != nil {
			return fmt.Errorf("Invalid devices: Device validation failed for %q: %w", name, err) //nolint // text of the protocol
		}
	}
	return nil
}
