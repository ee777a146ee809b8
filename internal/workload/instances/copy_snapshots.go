package instances

import (
	"incusd/api"
	"incusd/internal/state"
	"incusd/internal/workload/snapshots"
)

// permitCopiedSnapshots checks n more snapshots of a copy against its project's rules, before any work is done.
func (h *host) permitCopiedSnapshots(view *state.View, i *state.Instance, n int) error {
	root, err := h.rootVolume(view, i)
	if err != nil || n <= 0 {
		return err
	}
	size, _ := api.ParseSize(root.volume.Config["size"])
	if err := view.PermitSnapshots(i.Project, root.pool.Name, size, n); err != nil {
		refusal := api.AsError(err)
		return refusal.WithHint("leave out the snapshots with --instance-only, or: %s", refusal.Hint)
	}
	return nil
}

// snapshotCopier returns the function that builds the row for a snapshot's copy, which has none of the source's identity, and
// names the volumes of i.
func snapshotCopier(view *state.View, i *state.Instance, root rootVolume) func(*state.Snapshot) state.Snapshot {
	return func(snap *state.Snapshot) state.Snapshot {
		row, then, settings := snapshots.CopyOf(snap), snap.Of(i), *snap.Instance
		then.Config = state.WithoutVolatile(then.Config)
		setConfig(then, map[string]string{"volatile.base_image": snap.Config["volatile.base_image"], "volatile.apply_template": "copy"})
		moveRootDisk(view, then, root.pool.Name)
		for name, device := range then.Devices {
			switch own := i.Devices[name]; {
			case !state.IsVolumeDevice(device), namesSameVolume(device, own):
			case state.IsVolumeDevice(own):
				then.Devices[name] = withVolumeOf(device, own)
			case own["type"] == "none":
				then.Devices[name] = own
			}
		}
		row.Config, settings.Devices, row.Instance = then.Config, then.Devices, &settings
		return row
	}
}
