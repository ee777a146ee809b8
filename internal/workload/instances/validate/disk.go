package validate

import (
	"maps"
	"slices"

	"incusd/api"
	"incusd/internal/state"
)

// checkDisks refuses a second root disk, and a new or changed disk without a path or on an unknown or pending pool.
// Devices of profiles count.
func checkDisks(view *state.View, before, after *state.Instance) error {
	_, had := view.Expand(before)
	_, has := view.Expand(after)
	roots := state.RootDisks(has)
	if len(roots) > 1 && len(state.RootDisks(had)) < 2 {
		return api.Errorf(api.BadRequest, "Invalid devices: Failed detecting root disk device: More than one root device found").
			WithHint("these devices have the path /: %q; to override a profile's root disk, use its name", roots)
	}
	for _, name := range slices.Sorted(maps.Keys(has)) {
		device := has[name]
		if device["type"] != "disk" || maps.Equal(had[name], device) {
			continue
		}
		if device["path"] == "" {
			return DeviceError(name, api.Errorf(api.BadRequest, "Custom filesystem volumes require a path to be defined").
				WithHint("specify the mount point in the container: path=/mnt/data"))
		}
		if device["pool"] == "" {
			continue
		}
		pool, ok := view.Pool(device["pool"])
		if !ok {
			err := api.Errorf(api.NotFound, "Failed to get storage pool %q: Storage pool not found", device["pool"]).WithHint("see incus storage list")
			return DeviceError(name, err)
		}
		if !pool.Created {
			return DeviceError(name, api.Errorf(api.BadRequest, "Storage pool %q is not fully created", pool.Name).
				WithHint("finish its creation: incus storage create %s %s", pool.Name, pool.Type))
		}
	}
	return nil
}
