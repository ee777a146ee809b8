package daemon

import (
	"context"

	"incusd/api"
	"incusd/internal/cluster/rollout"
	"incusd/internal/host/hooks"
	"incusd/internal/workload/instances"
)

func (d *Daemon) buildRollouts() {
	d.rollouts = rollout.New(rollout.Config{
		Env: d.env, Dir: d.cfg.Paths.rollout(), Host: d.host.Hooks, Records: d.local, Evacuation: d.evacuation, Operations: d.operations,
		Peer: d.peers.To, Diagnose: d.doctor.DiagnoseWithoutDigests, Backup: d.lifecycle.Backup, CheckPools: d.checkPools,
		CheckHost: d.monitor.Latest, FirstRounds: d.replication.FirstRounds, Stopping: d.stopping.Load,
		HostStopping: func() bool { return d.cfg.HostStopping != nil && d.cfg.HostStopping() },
		States: func(ctx context.Context) map[string]api.InstanceState {
			return d.instances.Status.States(ctx, nil, instances.StatusOnly)
		},
	})
}

// checkPools fails while a pool of this member is not mounted, as just after a boot.
func (d *Daemon) checkPools(ctx context.Context) error {
	for _, pool := range d.pools() {
		if err := d.host.Volumes.CheckAvailable(ctx, pool); err != nil {
			return err
		}
	}
	return nil
}

// pendingReboot returns why the host needs a reboot, if it does, and whether a rollout could perform that.
func (d *Daemon) pendingReboot() (reason string, canReboot bool) {
	reason = d.host.Hooks.Describe().PendingReboot
	return reason, reason != "" && d.host.Hooks.Check(hooks.Reboot) == nil
}
