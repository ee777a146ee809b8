package instances

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"incusd/api"
	"incusd/internal/base/collect"
	"incusd/internal/server/operations"
	"incusd/internal/state"
)

// A refresh gives the copy the settings of its request, which are the source's. Incus's client then sends them again as an ordinary
// update. Taken literally, that update would attach the source's volumes and drop the copy's safeguards; see interpretUpdate.

// refreshedSettings returns the settings that the copy i gets from a request, whose nil fields stand for its own. The copy keeps its
// volatile keys and its root disk, its volumes except as the shared disks, and its safeguards unless the request has a value for them,
// even an empty one.
func refreshedSettings(view *state.View, i *state.Instance, q api.InstancePut, shared []string) api.InstancePut {
	next := i.Clone()
	if q.Profiles != nil {
		next.Profiles = q.Profiles
	}
	if q.Config != nil {
		next.Config = withVolatileOf(q.Config, i.Config)
		next.Description, next.Ephemeral = q.Description, q.Ephemeral
	}
	if q.Devices != nil {
		next.Devices = refreshedDevices(view, i, state.RowDevices(q.Devices))
	}
	for name, device := range next.Devices {
		if own, ok := ownDisk(view, i, name, device); ok && !slices.Contains(shared, name) {
			next.Devices[name] = state.WithVolume(device, own["pool"], volumeName(own))
		}
	}
	requested := next.Clone()
	keepSafeguards(view, i, next)
	maps.Copy(next.Config, requested.Config)
	for name, device := range requested.Devices {
		next.Devices[name] = collect.Merge(next.Devices[name], device)
	}
	return Show(view, next, nil).InstancePut
}

// withVolatileOf returns a copy of config that has the volatile keys of other.
func withVolatileOf(config, other map[string]string) map[string]string {
	config = collect.Merge(config, nil)
	maps.DeleteFunc(config, func(key, _ string) bool { return state.IsVolatile(key) })
	for key, value := range other {
		if state.IsVolatile(key) {
			config[key] = value
		}
	}
	return config
}

// applyRefreshedSettings completes a refresh whose data have arrived.
func (r *runner) applyRefreshedSettings(ctx context.Context, from Origin, by *api.EventRequestor) error {
	view, i, err := r.loadLinearizably(ctx)
	if err != nil {
		return err
	}
	put := refreshedSettings(view, i, from.Settings, from.SharedDisks)
	if err := r.applyUpdate(ctx, view, i, put, from.Devices, by); err != nil {
		return fmt.Errorf("the copy has the new files, but its former settings: %w", err)
	}
	next := i.Clone()
	next.Profiles, next.Devices = put.Profiles, state.RowDevices(put.Devices)
	for _, name := range slices.Sorted(maps.Keys(i.Devices)) {
		if volume, err := view.VolumeFor(i, i.Devices[name]); err == nil && !view.Mounts(next, volume) {
			operations.FromContext(ctx).Notify(api.OperationWarning, fmt.Sprintf("the refresh has detached the volume %+q", volume.Name))
		}
	}
	return nil
}

// interpretUpdate returns the settings that a client's update of i stands for. It depends only on the row and the request.
//
// Each copy and each refresh gets a new generation. An edit repeats that, whereas the update that follows a refresh has the source's, and
// is read like the refresh itself. No other update may replace the volume of a copy by its original either: it could be the end of a
// refresh that arrives late or twice.
func interpretUpdate(view *state.View, i *state.Instance, put api.InstancePut) (api.InstancePut, error) {
	isUnstartedCopy := i.Config["volatile.apply_template"] == "copy"
	generation := put.Config[generationKey]
	isFromSource := isUnstartedCopy && generation != "" && generation != i.Config[generationKey]
	if isFromSource {
		settings := refreshedSettings(view, i, put, nil)
		put.Config, put.Devices = withVolatileOf(settings.Config, put.Config), settings.Devices
	}
	next := i.Clone()
	next.Devices = storedDevices(put.Devices)
	maps.DeleteFunc(next.Devices, func(name string, device map[string]string) bool {
		_, hasOwn := ownDisk(view, i, name, device)
		return !isFromSource && !(hasOwn && state.IsVolumeDevice(i.Devices[name]))
	})
	if disk, err := checkOwnVolumes(view, i, next, nil); err != nil {
		return put, err.WithHint("to share that volume, remove the disk and add it again: incus config device remove %s %s",
			commandTarget(i), disk)
	}
	return put, nil
}

// refreshedDevices returns the requested devices with the root disk in the place of the copy's.
func refreshedDevices(view *state.View, i *state.Instance, requested map[string]map[string]string) map[string]map[string]string {
	devices := map[string]map[string]string{}
	maps.Copy(devices, requested)
	_, expanded := view.Expand(i)
	ownName, own := state.RootDisk(expanded)
	if name, root := state.RootDisk(devices); root != nil {
		delete(devices, name)
		devices[ownName] = maps.Clone(root)
		devices[ownName]["pool"] = own["pool"]
	} else if i.Devices[ownName] != nil {
		devices[ownName] = i.Devices[ownName]
	}
	return devices
}

// growRoot gives the root disk of a copy the larger size of wanted before the data arrive, which may need the room. undo
// restores the size unless the root volume has been replaced.
func (r *runner) growRoot(ctx context.Context, view *state.View, i, wanted *state.Instance, by *api.EventRequestor) (undo func() error, err error) {
	_, devices := view.Expand(i)
	_, wantedDevices := view.Expand(wanted)
	name, root := state.RootDisk(devices)
	_, wantedRoot := state.RootDisk(wantedDevices)
	have, _ := api.ParseSize(root["size"]) // both are validated
	want, _ := api.ParseSize(wantedRoot["size"])
	if volume, err := r.rootVolume(view, i); err == nil && have == 0 { // on LVM it has the pool's default size
		if _, have, err = r.cfg.Volumes.VolumeUsage(ctx, volume.pool, volume.volume); err != nil && !errors.Is(err, api.NotFound) {
			return nil, err
		}
	}
	if have <= 0 || want <= have {
		return func() error { return nil }, nil
	}
	grown := state.APIDevices(i.Devices)
	grown[name] = maps.Clone(root)
	grown[name]["size"] = wantedRoot["size"]
	undo = func() error {
		ctx, cancel := cleanupContext(ctx)
		defer cancel()
		_, now, err := r.loadLinearizably(ctx)
		if err == nil && now.Root() == i.Root() {
			err = r.setDevices(ctx, state.APIDevices(i.Devices), by)
		}
		if err != nil {
			return fmt.Errorf("the root disk keeps its new size of %s: %w", wantedRoot["size"], err)
		}
		return nil
	}
	return undo, r.setDevices(ctx, grown, by)
}

func (r *runner) setDevices(ctx context.Context, devices map[string]api.ConfigMap, by *api.EventRequestor) error {
	return r.update(ctx, func(current api.Instance) (api.InstancePut, error) {
		current.Devices = devices
		return current.InstancePut, nil
	}, by)
}

// tryResize gives the received root volume of next the size of wanted, and takes that back. Only the storage driver knows
// whether the files fit, and whether their file system can shrink.
func (r *runner) tryResize(ctx context.Context, view *state.View, next, wanted *state.Instance) error {
	resized := wanted.Clone()
	resized.RootID = next.RootID
	undo, err := r.resize(ctx, view, next, resized)
	if err != nil {
		return err
	}
	return undo()
}
