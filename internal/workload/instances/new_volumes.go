package instances

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"incusd/api"
	"incusd/internal/base/collect"
	"incusd/internal/host/storage"
	"incusd/internal/raftstore"
	"incusd/internal/state"
	"incusd/internal/workload/entities"
)

// A volume that a request creates for a disk begins as an incomplete one, like that of a copy. Nobody else can use an incomplete
// volume, its command fails if the name is taken, and its member deletes it after a crash. The request deletes volumes only by their
// IDs, so it never deletes one that existed before.

// planNewVolumes validates the volumes that a request creates for some devices of i.
func (h *host) planNewVolumes(
	ctx context.Context, view *raftstore.View, i *state.Instance, devices map[string]api.ConfigMap, wanted []api.NewVolume,
	by *api.EventRequestor,
) (planned []pendingVolume, err error) {
	for _, v := range wanted {
		disks := collect.Filter(slices.Collect(maps.Values(devices)), func(disk api.ConfigMap) bool { return MountsNewVolume(disk, v) })
		if len(disks) == 0 {
			return nil, api.Errorf(api.BadRequest, "No disk of the request has the new volume %q", v.Name).
				WithHint("add a disk with its pool, and its name as the source")
		}
		volume, err := h.planNewVolume(ctx, view, i.Project, v, by)
		if errors.Is(err, api.ProjectLimit) && v.Size == "" { // under a disk limit, every volume needs a size
			v.Size = defaultVolumeSize(view.View, i, disks)
			volume, err = h.planNewVolume(ctx, view, i.Project, v, by)
		}
		if err != nil {
			return nil, err
		}
		planned = append(planned, volume)
	}
	return planned, nil
}

// MountsNewVolume reports whether a device mounts a new volume, or a path in it.
func MountsNewVolume(device map[string]string, v api.NewVolume) bool {
	return state.IsVolumeDevice(device) && device["pool"] == v.Pool && volumeName(device) == v.Name
}

func (h *host) planNewVolume(
	ctx context.Context, view *raftstore.View, project string, v api.NewVolume, by *api.EventRequestor,
) (pendingVolume, error) {
	explain := func(err error) error {
		switch {
		case err == nil:
			return nil
		case errors.Is(err, api.ProjectLimit):
			return api.Errorf(api.ProjectLimit, "Cannot create the volume %q with size=%s: %v", v.Name, v.Size, err).
				WithHint("choose a smaller size (--volume-size); incus project info %s shows what is used", project)
		}
		return fmt.Errorf("Cannot create the volume %q: %w", v.Name, err) //nolint // shown to the user
	}
	post := api.StorageVolumesPost{Name: v.Name, Type: api.VolumeCustom}
	post.Description, post.Config = v.Description, state.WithoutEmpty(map[string]string{"size": v.Size})
	create, err := h.cfg.Entities.PrepareFill(ctx, view, entities.VolumeAt{Pool: v.Pool, Project: project, Name: v.Name}, post, time.Time{}, by)
	return func(ctx context.Context, fill entities.Filler) error { return explain(create(ctx, fill)) }, explain(err)
}

// defaultVolumeSize returns the size of the root disk, which suffices for any of its directories. A volume whose disks are single
// paths gets at most 1GiB.
func defaultVolumeSize(view *state.View, i *state.Instance, disks []api.ConfigMap) string {
	_, devices := view.Expand(i)
	_, root := state.RootDisk(devices)
	size := cmp.Or(root["size"], "10GiB")
	isWhole := slices.ContainsFunc(disks, func(disk api.ConfigMap) bool { return disk["source"] == volumeName(disk) })
	if bytes, _ := api.ParseSize(size); !isWhole && bytes > 1<<30 {
		return "1GiB"
	}
	return size
}

// createEmptyVolumes creates the targets of beginVolumes on the disk.
func (h *host) createEmptyVolumes(ctx context.Context, targets []storage.Target) error {
	for _, t := range targets {
		if err := h.cfg.Volumes.CreateVolume(ctx, t.Pool, t.Volume, nil); err != nil {
			return fmt.Errorf("create the volume %q: %w", t.Volume.Name, err)
		}
	}
	return nil
}
