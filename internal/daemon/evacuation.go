package daemon

import (
	"context"
	"sync"
	"time"

	"incusd/internal/config"
	"incusd/internal/state"
	"incusd/internal/workload/evacuation"
)

// shutdownEvacuationTimeout limits the evacuation before a shutdown. TimeoutStopSec in incus.service leaves time beyond it
// to stop the remaining containers and to wait for operations.
const shutdownEvacuationTimeout = 5 * time.Minute

func (d *Daemon) buildEvacuation() {
	d.evacuation = evacuation.New(evacuation.Config{
		Env: d.env, Members: d.admission, Instances: d.instances, Volumes: d.moves, Replicas: d.replication, Placement: d.placement,
		Operations: d.operations, Peer: d.peers.To,
	})
}

// evacuateForShutdown evacuates this member if core.shutdown_action says so. The shutdown continues after a failure,
// and after the timeout even if a move is still waiting for its container to halt. The caller waits for work in the end.
func (d *Daemon) evacuateForShutdown(ctx context.Context, work *sync.WaitGroup, progress func(string)) {
	if !d.current.Local().Loaded() {
		return
	}
	view, err := d.current.ReadOrOffline(ctx) // the key may just have been set through another member
	if err != nil || config.Get(view.Config(), "core.shutdown_action") != "evacuate" {
		return
	}
	if self, ok := view.Member(d.current.ID()); ok && self.Maintenance == state.MaintenanceEvacuated { // perhaps with --action stop
		return
	}
	if !evacuation.HasOtherHosts(view.View) {
		d.log.Warn("not evacuating before the shutdown", "reason", "the cluster has no other member")
		return
	}
	ctx, cancel := context.WithTimeout(ctx, shutdownEvacuationTimeout)
	d.instances.ExpectShutdown()
	work.Go(func() {
		defer cancel()
		if _, err := d.evacuation.Evacuate(ctx, evacuation.Request{Member: d.current.ID(), Progress: progress}); err != nil {
			d.log.Warn("evacuation before the shutdown failed; stopping the remaining instances", "err", err)
		}
	})
	<-ctx.Done()
}
