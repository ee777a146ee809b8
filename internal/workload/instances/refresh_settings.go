package instances

import (
	"context"
	"errors"
	"fmt"
	"maps"

	"incusd/api"
	"incusd/internal/state"
)

// refreshedSettings returns the settings that a copy has after a client's refresh: those of the request, with the copy's own
// volatile keys, and with the name and the pool of its root disk.
func refreshedSettings(view *state.View, i *state.Instance, requested api.InstancePut) api.InstancePut {
	put := Show(view, i, nil).InstancePut
	put.Description, put.Ephemeral = requested.Description, requested.Ephemeral
	if requested.Profiles != nil {
		put.Profiles = requested.Profiles
	}
	if requested.Config != nil {
		put.Config = state.WithoutVolatile(requested.Config)
		for key, value := range i.Config {
			if state.IsVolatile(key) {
				put.Config[key] = value
			}
		}
	}
	if requested.Devices != nil {
		put.Devices = state.APIDevices(refreshedDevices(view, i, storedDevices(requested.Devices)))
	}
	return put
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
