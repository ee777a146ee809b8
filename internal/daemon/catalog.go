package daemon

import (
	"context"
	"errors"
	"slices"

	"incusd/api"
	"incusd/internal/workload/instances"
)

// databaseSwapped wakes the loops that watch the old database.
func (d *Daemon) databaseSwapped() {
	d.instances.TriggerReconcile()
	d.snapshots.Trigger()
	d.catalog.Trigger()
	d.refills.Trigger()
}

// hostContainers implements catalog.Containers.
type hostContainers struct {
	host       *Host
	containers *instances.Containers
}

func (h hostContainers) Running(include func(id string) bool) ([]string, error) {
	ids, err := h.host.Runtime.Names()
	return slices.DeleteFunc(ids, func(id string) bool {
		if !include(id) {
			return true
		}
		now, err := h.host.Runtime.State(id)
		return err == nil && now.Status == api.Stopped
	}), err
}

func (h hostContainers) Remove(ctx context.Context, id string) error {
	if err := h.containers.KillUnknown(ctx, id); err != nil {
		return err
	}
	return errors.Join(h.host.NICs.Unplug(ctx, id, ""), h.host.Runtime.Remove(ctx, id))
}
