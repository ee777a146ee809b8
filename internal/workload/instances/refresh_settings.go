package instances

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"incusd/api"
	"incusd/internal/collect"
	"incusd/internal/state"
)

// A client refreshes a copy with two requests: the transfer, and then an update with the same settings, which are the source's. Taken
// literally, that update would attach the source's volumes and drop the copy's safeguards. Incus's client does not mark it, so the
// copy's member remembers the settings of the transfer, and recognizes the update by them.

// refreshUpdateTimeout is how long after a transfer an update can belong to it.
const refreshUpdateTimeout = 10 * time.Minute

// A refreshRequest has the settings that a refresh asks for.
type refreshRequest struct {
	// InstancePut has nil fields where the copy's own settings stay.
	api.InstancePut
	// ownDisks is the result of refreshedDisks.
	ownDisks []string
}

// settingsFor returns the settings that the copy i has after the refresh: those of the request, with the copy's own volatile keys,
// volumes and root disk, and with its safeguards unless the request has a value for them, even an empty one.
func (q refreshRequest) settingsFor(view *state.View, i *state.Instance) api.InstancePut {
	next := i.Clone()
	if q.Profiles != nil {
		next.Profiles = q.Profiles
	}
	if q.Config != nil {
		next.Config = withVolatileOf(q.Config, i.Config)
	}
	if q.Devices != nil {
		next.Devices = refreshedDevices(view, i, state.RowDevices(q.Devices))
	}
	for _, name := range q.ownDisks {
		if own := i.Devices[name]; state.IsVolumeDevice(own) {
			next.Devices[name] = state.WithVolume(next.Devices[name], own["pool"], volumeName(own))
		}
	}
	requested := next.Clone()
	keepSafeguards(view, i, next)
	maps.Copy(next.Config, requested.Config)
	for name, device := range requested.Devices {
		next.Devices[name] = collect.Merge(next.Devices[name], device)
	}
	next.Description, next.Ephemeral = q.Description, q.Ephemeral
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

// matches reports whether put has the settings of the request, apart from the volatile keys and the root disk, which clients adapt.
func (q refreshRequest) matches(put api.InstancePut) bool {
	withoutRoot := func(put api.InstancePut) map[string]map[string]string {
		devices := storedDevices(put.Devices)
		name, _ := state.RootDisk(devices)
		delete(devices, name)
		return devices
	}
	return slices.Equal(q.Profiles, put.Profiles) && maps.Equal(state.WithoutVolatile(q.Config), state.WithoutVolatile(put.Config)) &&
		maps.EqualFunc(withoutRoot(q.InstancePut), withoutRoot(put), maps.Equal)
}

// expectUpdate remembers a refresh of i that has succeeded, unless the client's update can be taken literally.
func (h *host) expectUpdate(view *state.View, i *state.Instance, q refreshRequest) {
	h.refreshed.Delete(i.ID)
	if q.Devices == nil || q.matches(q.settingsFor(view, i)) {
		return
	}
	h.refreshed.Set(i.ID, &q)
	time.AfterFunc(refreshUpdateTimeout, func() {
		if h.refreshed.Get(i.ID) == &q {
			h.refreshed.Delete(i.ID)
		}
	})
}

// completeRefresh returns the settings that an update of i stands for, and whether it is the second request of a refresh.
func (h *host) completeRefresh(view *state.View, i *state.Instance, put api.InstancePut) (api.InstancePut, bool) {
	q := h.refreshed.Get(i.ID)
	if q == nil || !q.matches(put) {
		return put, false
	}
	settings := q.settingsFor(view, i)
	put.Config, put.Devices = withVolatileOf(settings.Config, put.Config), settings.Devices
	return put, true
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
