package daemon

import (
	"context"
	"errors"
	"slices"

	"incusd/api"
	restapi "incusd/internal/api"
	"incusd/internal/host/hardware"
	"incusd/internal/host/storage"
	"incusd/internal/workload/catalog"
)

// openCatalog constructs the service for the records in this host's pools. Injected storage drivers have none.
func (d *Daemon) openCatalog() {
	if manager, ok := d.cfg.Storage.(*storage.Manager); ok {
		d.catalog = catalog.New(catalog.Config{
			Env: d.env, Storage: manager, Containers: hostContainers{&d.cfg}, Architecture: hardware.Architecture(),
			Pool: func(name string) (storage.Pool, error) { return d.machine.Pool(d.current.ID(), name) },
		})
	}
}

func (d *Daemon) runCatalog() {
	if d.catalog != nil {
		d.catalog.Run(d.ctx)
	}
}

func (d *Daemon) catalogAPI() restapi.Catalog {
	if d.catalog == nil {
		return nil
	}
	return d.catalog
}

// replicaSwapped wakes the loops that watch the old replica.
func (d *Daemon) replicaSwapped() {
	d.instances.TriggerReconcile()
	d.snapshots.Trigger()
	if d.catalog != nil {
		d.catalog.Trigger()
	}
}

// hostContainers implements catalog.Containers.
type hostContainers struct{ cfg *Config }

func (h hostContainers) Running() ([]string, error) {
	ids, err := h.cfg.Runtime.Names()
	return slices.DeleteFunc(ids, func(id string) bool {
		now, err := h.cfg.Runtime.State(id)
		return err == nil && now.Status == api.Stopped
	}), err
}

func (h hostContainers) Remove(ctx context.Context, id string) error {
	if err := h.cfg.Runtime.Kill(ctx, id); err != nil {
		return err
	}
	return errors.Join(h.cfg.NICs.Unplug(ctx, id, ""), h.cfg.Runtime.Remove(ctx, id))
}

func (d *Daemon) recordedInstanceName(ctx context.Context, pool storage.Pool, root storage.Volume) (project, name string, ok bool) {
	if d.catalog == nil {
		return "", "", false
	}
	return d.catalog.InstanceName(ctx, pool, root)
}
