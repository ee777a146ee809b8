package daemon

import (
	"context"

	"incusd/api"
	restapi "incusd/internal/api"
	"incusd/internal/cluster/merge"
	"incusd/internal/state"
)

// newImporter constructs the service that brings this server's data into a cluster.
func (d *Daemon) newImporter() *merge.Importer {
	return merge.NewImporter(merge.Config{
		Env: d.env, Freezer: d.current, Local: d.local, Builder: d.builder, Entities: d.entities, RunningTask: d.runningTask,
		Dir: d.cfg.Paths.Dir, Routes: d.host.Routes, ProbeGateways: d.host.ProbeGateways,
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
func (d *Daemon) checkRestart(_ context.Context, view *state.View, i *state.Instance) error {
	if now, err := d.host.Runtime.State(i.ID); err == nil && now.Status == api.Frozen && !now.FrozenByDaemon {
		return api.Errorf(api.InUse, "it is paused").WithHint("resume or stop it first")
	}
	return d.instances.CheckRunnable(view, i)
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
