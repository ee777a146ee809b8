package instances

import (
	"context"
	"sync"
	"time"

	"incusd/api"
	"incusd/internal/raftstore"
	"incusd/internal/state"
)

// unknown is the state of an instance whose member does not say what it is doing.
var unknown = api.InstanceState{Status: api.ErrorStatus.String(), StatusCode: api.ErrorStatus}

// Show returns an instance as clients see it. now is nil if its state is not known.
func Show(view *raftstore.View, i *state.Instance, now *api.InstanceState) api.Instance {
	if now == nil {
		now = &unknown
	}
	config, all := view.Expand(i)
	out := api.Instance{
		InstancePut: api.InstancePut{
			Architecture: i.Architecture, Config: set(i.Config), Devices: devices(i.Devices), Ephemeral: i.Ephemeral,
			Profiles: append([]string{}, i.Profiles...), Description: i.Description,
		},
		CreatedAt: i.CreatedAt, LastUsedAt: i.LastUsedAt, ExpandedConfig: config, ExpandedDevices: devices(all),
		Name: i.Name, Status: now.Status, StatusCode: now.StatusCode, Location: "none", Type: api.InstanceContainer, Project: i.Project,
	}
	if i.LastUsedAt.IsZero() {
		out.LastUsedAt = time.Unix(0, 0).UTC()
	}
	if m, ok := view.Member(i.MemberID); ok && view.Cluster().Enabled {
		out.Location = m.Name
	}
	return out
}

// ShowFull returns an instance with its state.
func ShowFull(view *raftstore.View, i *state.Instance, now *api.InstanceState) api.InstanceFull {
	if now == nil {
		now = &unknown
	}
	return api.InstanceFull{Instance: Show(view, i, now), State: now}
}

// looksAtOnce is how many instances States looks at at the same time.
const looksAtOnce = 4

// States returns what the instances of this member are doing, by their IDs; only one of them if id is not empty. With
// usage, the states also say what the instances take, and that takes longer.
func (s *Service) States(ctx context.Context, id string, usage bool) map[string]api.InstanceState {
	view := s.cfg.Store.Local()
	all := map[string]api.InstanceState{}
	if view == nil {
		return all
	}
	var looking sync.WaitGroup
	var mu sync.Mutex
	room := make(chan struct{}, looksAtOnce)
	for _, i := range view.InstancesOn(s.cfg.Store.ID()) {
		if ctx.Err() != nil {
			break
		}
		if id != "" && id != i.ID {
			continue
		}
		room <- struct{}{}
		looking.Go(func() {
			defer func() { <-room }()
			now := s.state(ctx, view, i, usage)
			mu.Lock()
			defer mu.Unlock()
			all[i.ID] = now
		})
	}
	looking.Wait()
	return all
}

func (s *Service) state(ctx context.Context, view *raftstore.View, i *state.Instance, usage bool) api.InstanceState {
	var out api.InstanceState
	var err error
	if usage {
		if out, err = s.cfg.Runtime.Usage(nameOf(i)); err != nil {
			s.cfg.Log.Debug("cannot find out what an instance uses", "instance", i.Name, "err", err) // it may just have ended
		}
	}
	if !usage || err != nil {
		now, err := s.cfg.Runtime.State(nameOf(i))
		if err != nil {
			s.cfg.Log.Warn("cannot find out what an instance is doing", "instance", i.Name, "err", err)
			return unknown
		}
		out.StatusCode, out.PID, out.StartedAt = now.Status, int64(now.PID), now.StartedAt
	}
	if out.StatusCode == api.Running && i.Config[state.ReadyKey] == "true" {
		out.StatusCode = api.Ready
	}
	out.Status = out.StatusCode.String()
	if !usage {
		return out
	}
	out.Disk = map[string]api.InstanceStateDisk{}
	if disk, pool, root, err := s.root(view, i); err == nil {
		if used, total, err := s.cfg.Roots.RootUsage(ctx, pool, root); err == nil {
			out.Disk[disk] = api.InstanceStateDisk{Usage: used, Total: total}
		}
	}
	return out
}
