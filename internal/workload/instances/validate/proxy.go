package validate

import (
	"fmt"
	"maps"
	"slices"

	"incusd/internal/state"
	"incusd/internal/workload/instances/spec"
)

// checkProxies refuses new or changed proxy devices that could never start in the instance's project.
func checkProxies(view *state.View, before, after *state.Instance) error {
	_, had := view.Expand(before)
	_, all := view.Expand(after)
	for _, name := range slices.Sorted(maps.Keys(all)) {
		if all[name]["type"] != "proxy" || maps.Equal(all[name], had[name]) {
			continue
		}
		if _, err := spec.Proxy(view, after, all[name]); err != nil {
			return fmt.Errorf("Invalid devices: Device validation failed for %q: %w", name, err) //nolint // text of the protocol
		}
	}
	return nil
}
