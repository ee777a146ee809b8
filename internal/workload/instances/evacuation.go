package instances

import (
	"cmp"
	"context"
	"errors"
	"sync"
	"time"

	"incusd/api"
	"incusd/internal/controller"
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

// evacuationOrder returns the order by which the evacuation of its member stops a container, and the container's configuration.
func evacuationOrder(view *state.View, i *state.Instance) (stopOrder, map[string]string) {
	config, _ := view.Expand(i)
	order := stopOrder{cause: causeEvacuation, action: config["cluster.evacuate"]}
	if m, ok := view.Member(i.MemberID); ok && m.MaintenanceMode != state.ModeAuto {
		order.action = cmp.Or(m.MaintenanceMode, order.action)
	}
	return order, config
}

// stopForEvacuation stops a container and keeps its desired state, so that it starts again when its member is restored. It stops
// waiting at that restoration.
func (r *runner) stopForEvacuation(ctx context.Context, view *state.View, i *state.Instance) error {
	evacuated, cancel := context.WithCancel(ctx)
	var watcher sync.WaitGroup
	defer watcher.Wait()
	defer cancel()
	watcher.Go(func() {
		r.cfg.Await(evacuated, controller.Members, func(view *state.View) bool { return !isEvacuated(view, i) })
		cancel()
	})
	order, config := evacuationOrder(view, i)
	end := r.auditMaintenance(i, "stop", detailEvacuation, "")
	err := r.set.halt(evacuated, r.op, i, config, order)
	end(err)
	switch {
	case err == nil:
		r.endRun()
	case errors.Is(err, api.NotShutDown):
		r.cfg.Log.Warn("a container of this evacuated member has not shut down, and keeps running",
			"instance", i.Name, "project", i.Project)
		r.report(eventOutlasted)
	case evacuated.Err() == nil:
		return err
	}
	return nil
}

// followEvacuation leaves a container that has outlasted the evacuation alone until the member is restored or may kill, because many
// programs take a second signal as a request to exit at once.
func (r *runner) followEvacuation(view *state.View, i *state.Instance) {
	if r.intent.state != intentOutlasted || i == nil {
		return
	}
	if order, config := evacuationOrder(view, i); !isEvacuated(view, i) || order.rule(config).killedBy != "" {
		r.report(eventKeepsRunning)
	}
}

// forceEvacuation cuts the shutdown of a container short if the evacuation of its member has been repeated with force-stop.
func (s *scanner) forceEvacuation(view *state.View, i *state.Instance) {
	if m, ok := view.Member(i.MemberID); ok && m.MaintenanceMode == api.EvacuationForceStop {
		if op := s.runners.holder(i.ID); op != nil && op.halting.Load() {
			op.force(stopOrder{cause: causeEvacuation})
		}
	}
}

// ExpectShutdown leaves the containers that an evacuation would stop to Shutdown, which orders them. Those that it moves get no more
// time than Shutdown would give them.
func (s *Service) ExpectShutdown() { s.expectsShutdown.Store(true) }

// EvacuationTimeout returns how long some instances of an evacuated member may take to stop, and whether all are then killed.
func EvacuationTimeout(view *state.View, all []*state.Instance, killAfter *int) (longest time.Duration, kills bool) {
	kills = true
	for _, i := range all {
		order, config := evacuationOrder(view, i)
		order.killAfter = killAfter
		rule := order.rule(config)
		longest, kills = max(longest, rule.timeout), kills && rule.killedBy != ""
	}
	return longest, kills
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
