package instances

import (
	"cmp"
	"context"
	"time"

	"incusd/api"
	"incusd/internal/state"
)

// isEvacuated reports whether the owner of an instance is evacuated, and no longer moves instances.
func isEvacuated(view *state.View, i *state.Instance) bool {
	m, ok := view.Member(i.MemberID)
	return ok && !m.RunsInstances()
}

func checkNotEvacuated(view *state.View, i *state.Instance) error {
	if isEvacuated(view, i) {
		return api.Errorf(api.NotAuthorized, "Cluster member is evacuated").WithHint("its instances start again after: incus cluster restore MEMBER")
	}
	return nil
}

// stopForEvacuation stops a container and keeps its desired state, so that it starts again when its member is restored.
func (r *runner) stopForEvacuation(ctx context.Context, view *state.View, i *state.Instance) error {
	config, _ := view.Expand(i)
	action := config["cluster.evacuate"]
	if m, ok := view.Member(i.MemberID); ok && m.MaintenanceMode != state.ModeAuto {
		action = cmp.Or(m.MaintenanceMode, action)
	}
	r.endRun()
	r.stoppedByDaemon = true
	return r.halt(ctx, r.op, r.id, config, action)
}

// forceEvacuation cuts the shutdown of a container short if the evacuation of its member has been repeated with force-stop.
func (s *scanner) forceEvacuation(view *state.View, i *state.Instance) {
	if m, ok := view.Member(i.MemberID); ok && m.MaintenanceMode == api.EvacuationForceStop {
		if op := s.runners.holder(i.ID); op != nil && op.halting.Load() {
			op.force()
		}
	}
}

// ExpectShutdown leaves the containers that an evacuation would stop to Shutdown, which orders them.
func (s *Service) ExpectShutdown() { s.expectsShutdown.Store(true) }

// EvacuationTimeout is how long the instances of an evacuated member may take to stop.
func EvacuationTimeout(view *state.View, member string) time.Duration {
	longest := defaultShutdownTimeout
	for _, i := range view.InstancesOn(member) {
		config, _ := view.Expand(i)
		longest = max(longest, shutdownTimeout(config))
	}
	return longest + 2*retryInterval
}

// Footprint returns the bytes that an instance of this member uses, as far as they are known: in memory without the page
// cache, and in the pool of its root volume.
func (s Status) Footprint(ctx context.Context, view *state.View, i *state.Instance) (memory int64, disk map[string]int64) {
	if root, err := s.rootVolume(view, i); err == nil {
		if used, _, err := s.cfg.Volumes.VolumeUsage(ctx, root.pool, root.volume); err == nil && used > 0 {
			disk = map[string]int64{root.pool.Name: used}
		}
	}
	return s.MemoryUsage(i.ID), disk
}

// MemoryUsage returns the bytes that an instance's container uses without the page cache; 0 if it does not run.
func (h *host) MemoryUsage(id string) (memory int64) {
	metrics, _ := h.cfg.Runtime.Metrics(id) // the container may just have exited
	for _, m := range metrics {
		switch m.Name {
		case "memory_MemTotal_bytes":
			memory += int64(m.Value)
		case "memory_MemAvailable_bytes":
			memory -= int64(m.Value)
		}
	}
	return max(memory, 0)
}
