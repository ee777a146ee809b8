package daemon

import (
	"cmp"
	"context"
	"maps"
	"slices"

	"incusd/api"
	restapi "incusd/internal/api"
	"incusd/internal/cluster/merge"
	"incusd/internal/state"
	"incusd/internal/workload/instances/spec"
)

// newImporter constructs the service that brings this server's data into a cluster.
func (d *Daemon) newImporter() *merge.Importer {
	return merge.NewImporter(merge.Config{
		Env: d.env, Freezer: d.current, Local: d.local, Builder: d.builder, Entities: d.entities, RunningTask: d.runningTask,
		Dir: d.cfg.Paths.Dir,
		PIDOf: func(id string) (int, error) {
			now, err := d.host.Runtime.State(id)
			return now.PID, err
		},
		CheckRestart: d.checkRestart,
		Restart: func(ctx context.Context, view *state.View, i *state.Instance) error {
			put := api.InstanceStatePut{Action: "restart"}
			restart, err := d.instances.PrepareSetState(view, i, put, nil)
			if err != nil {
				return err
			}
			return restart(ctx, func(_, _ string) {})
		},
	})
}

// checkRestart is merge.Config.CheckRestart.
func (d *Daemon) checkRestart(ctx context.Context, view *state.View, i *state.Instance) error {
	if now, err := d.host.Runtime.State(i.ID); err == nil && now.Status == api.Frozen && !now.Held {
		return api.Errorf(api.InUse, "it is paused").WithHint("resume or stop it first")
	}
	config, devices := view.Expand(i)
	if err := cmp.Or(spec.CheckStartable(config), spec.CheckDevices(view, i, devices)); err != nil {
		return err
	}
	for _, name := range slices.Sorted(maps.Keys(devices)) {
		device := devices[name]
		// The parent of a physical NIC is in the container.
		if !spec.IsAttachedNIC(device) || device["parent"] == "" || device["nictype"] == "physical" || view.BridgeOf(i.Project, device) != nil {
			continue
		}
		interfaces, err := d.entities.Interfaces(ctx)
		if err == nil && !slices.ContainsFunc(interfaces, func(n api.Network) bool { return n.Name == device["parent"] }) {
			return api.Errorf(api.BadRequest, "the parent %q of its device %q does not exist", device["parent"], name).
				WithHint("create the interface, or remove the device")
		}
	}
	return nil
}

// runningTask is merge.Config.RunningTask. Sessions, such as those of incus exec, continue during a join.
func (d *Daemon) runningTask() string {
	for _, op := range d.operations.List() {
		if now := op.API(); now.Class == api.OperationClassTask && now.StatusCode == api.Running && now.Description != restapi.JoinOperation {
			return now.Description
		}
	}
	return ""
}
