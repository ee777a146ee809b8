package daemon

import "incusd/internal/workload/remotecopy"

// newRemoteCopies constructs the service for copies between clusters.
func (d *Daemon) newRemoteCopies() *remotecopy.Service {
	return remotecopy.New(remotecopy.Config{
		Env: d.env, Storage: d.host.Volumes, Instances: d.instances, Volumes: d.volumes, Entities: d.entities, Snapshots: d.snapshots,
		Dial: d.cfg.Dial,
	})
}
