package instances

import (
	"context"
	"sync"

	"golang.org/x/sync/errgroup"

	"incusd/api"
	"incusd/internal/host/runtime"
	"incusd/internal/host/storage"
	"incusd/internal/state"
)

// Status observes the containers of this member. It takes no locks and needs no quorum.
type Status struct{ *host }

// InTransition reports whether a container is starting or stopping, so that it may yet run or be stopped.
func InTransition(status api.StatusCode) bool {
	return status == api.Starting || status == api.Stopping
}

// statusParallelism is how many containers States inspects at the same time.
const statusParallelism = 4

// A Detail selects what a state has besides the status and the health. Each takes longer than the one before.
type Detail int

const (
	StatusOnly Detail = iota
	WithAddresses
	WithUsage
)

// States returns the state of this member's instances by ID: of those in ids, or of all if there are none.
func (s Status) States(ctx context.Context, ids []string, detail Detail) map[string]api.InstanceState {
	all := map[string]api.InstanceState{}
	view := s.localView()
	if !view.Loaded() {
		return all
	}
	var rows []*state.Instance
	if len(ids) == 0 {
		rows = view.InstancesOn(s.cfg.Store.ID())
	}
	for _, id := range ids {
		if i, ok := view.Instance(id); ok && i.MemberID == s.cfg.Store.ID() {
			rows = append(rows, i)
		}
	}
	var mu sync.Mutex
	var group errgroup.Group
	group.SetLimit(statusParallelism)
	for _, i := range rows {
		if ctx.Err() != nil {
			break
		}
		group.Go(func() error {
			now := s.state(ctx, view.View, i, detail)
			mu.Lock()
			defer mu.Unlock()
			all[i.ID] = now
			return nil
		})
	}
	_ = group.Wait() // no goroutine fails
	return all
}

// observe asks the runtime in the cheapest way that gives the detail.
func (s Status) observe(i *state.Instance, detail Detail) (api.InstanceState, error) {
	if detail == WithAddresses {
		if network, err := s.cfg.Runtime.Addresses(i.ID); err == nil {
			return api.InstanceState{StatusCode: api.Running, Network: network}, nil
		}
	}
	if detail != StatusOnly {
		out, err := s.cfg.Runtime.Usage(i.ID)
		if err == nil {
			return out, nil
		}
		s.cfg.Log.Debug("cannot read the usage of an instance", "instance", i.Name, "err", err) // it may just have exited
	}
	now, err := s.cfg.Runtime.State(i.ID)
	return api.InstanceState{StatusCode: now.Status, PID: int64(now.PID), StartedAt: now.StartedAt}, err
}

func (s Status) state(ctx context.Context, view *state.View, i *state.Instance, detail Detail) api.InstanceState {
	out, err := s.observe(i, detail)
	if err != nil {
		s.cfg.Log.Warn("cannot read the status of an instance", "instance", i.Name, "err", err)
		return unknownState
	}
	if _, replicated := view.Replication(i.ID); replicated && out.StatusCode == api.Frozen { // a round's freeze is not shown
		if now, err := s.cfg.Runtime.State(i.ID); err == nil && (now.FrozenByDaemon || now.Status == api.Running) {
			out.StatusCode = api.Running
		}
	}
	if out.StatusCode == api.Running && i.Config[state.ReadyKey] == "true" {
		out.StatusCode = api.Ready
	}
	out.Status = out.StatusCode.String()
	report := s.health.Report(i.ID)
	out.Health, out.Restarts = report.Health, report.Restarts
	out.LastExit, out.Outage = i.LastExit(), s.Outage(view, i)
	if detail != WithUsage {
		return out
	}
	out.Disk = map[string]api.InstanceStateDisk{}
	if root, err := s.rootVolume(view, i); err == nil {
		if used, total, err := s.cfg.Volumes.VolumeUsage(ctx, root.pool, root.volume); err == nil {
			out.Disk[root.device] = api.InstanceStateDisk{Usage: used, Total: total}
		}
	}
	return out
}

// Metrics returns the metrics of an instance; none if it does not run.
func (s Status) Metrics(ctx context.Context, view *state.View, i *state.Instance) ([]runtime.Metric, error) {
	all, err := s.cfg.Runtime.Metrics(i.ID)
	if err != nil || len(all) == 0 {
		return nil, err
	}
	if root, err := s.rootVolume(view, i); err == nil {
		all = append(all, s.diskMetrics(ctx, root.pool, root.volume, "/")...)
	}
	for _, attached := range view.AttachedVolumes(i) {
		row, _ := view.Entity(attached.Parent)
		pool, volume, err := s.cfg.LocalVolume(row)
		if err != nil {
			continue // the other metrics are valid
		}
		for _, disk := range attached.Devices {
			all = append(all, s.diskMetrics(ctx, pool, volume, disk["path"])...)
		}
	}
	return all, nil
}

// diskMetrics returns the known metrics of a volume that a container has at mountpoint.
func (s Status) diskMetrics(ctx context.Context, pool storage.Pool, volume storage.Volume, mountpoint string) []runtime.Metric {
	space, known := s.cfg.Volumes.VolumeSpace(ctx, pool, volume)
	if !known {
		return nil
	}
	labels := []string{"device", pool.Name, "fstype", pool.Driver, "mountpoint", mountpoint}
	return []runtime.Metric{
		{Name: "filesystem_size_bytes", Labels: labels, Value: float64(space.Size)},
		{Name: "filesystem_free_bytes", Labels: labels, Value: float64(space.Free)},
		{Name: "filesystem_avail_bytes", Labels: labels, Value: float64(space.Available)},
	}
}
