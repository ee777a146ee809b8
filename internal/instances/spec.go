package instances

import (
	"context"
	"fmt"
	"maps"

	"incusd/internal/instances/idmap"
	"incusd/internal/instances/spec"
	"incusd/internal/raftstore"
	"incusd/internal/runtime"
	"incusd/internal/state"
	"incusd/internal/storage"
)

// spec says what the container of an instance is to be, or refuses to start it.
func (s *Service) spec(ctx context.Context, view *raftstore.View, i *state.Instance) (runtime.Spec, error) {
	config, _ := view.Expand(i)
	if err := spec.CheckStartable(config); err != nil {
		return runtime.Spec{}, err
	}
	i, err := s.settleIDs(ctx, view, i)
	if err != nil {
		return runtime.Spec{}, err
	}
	return s.wanted(ctx, view, i, func(name string, err error) error {
		return fmt.Errorf("Failed start validation for device %q: %w", name, err) //nolint // text of the protocol
	})
}

// wanted mounts the volumes of an instance, and returns the spec of its container.
func (s *Service) wanted(ctx context.Context, view *raftstore.View, i *state.Instance, reject spec.RejectFunc) (runtime.Spec, error) {
	_, pool, root, err := s.root(view, i)
	if err != nil {
		return runtime.Spec{}, err
	}
	if err := s.cfg.Roots.ResizeRoot(ctx, pool, root); err != nil { // a profile may have another size now
		return runtime.Spec{}, err
	}
	dir, err := s.cfg.Roots.MountRoot(ctx, pool, root)
	if err != nil {
		return runtime.Spec{}, err
	}
	return spec.Build(view.View, i, spec.Host{RootDir: dir, GuestDir: s.cfg.Guest, MountVolume: func(row *state.Entity) (string, error) {
		pool, err := s.cfg.Pool(row.Pool)
		if err != nil {
			return "", err
		}
		return s.cfg.Roots.MountVolume(ctx, pool, storage.Volume{ID: row.ID, Project: row.Project, Name: row.Name, ContentType: row.Type, Config: row.Config})
	}}, reject)
}

// settleIDs notes the IDs that an instance is about to be started with, if its row has others: a profile or the machine may
// have changed, or another instance has chosen the same range at the same time.
func (s *Service) settleIDs(ctx context.Context, view *raftstore.View, i *state.Instance) (*state.Instance, error) {
	next := i.Clone()
	if err := idmap.Assign(view.View, next); err != nil {
		return nil, err
	}
	if next.Config["volatile.idmap.base"] != "0" {
		s.choosingIDs.Lock()
		defer s.choosingIDs.Unlock()
		view, err := s.cfg.Store.Read(ctx)
		if err != nil {
			return nil, err
		}
		if err := idmap.Assign(view.View, next); err != nil {
			return nil, err
		}
		next.Config["volatile.idmap.current"] = next.Config["volatile.idmap.next"]
	}
	if maps.Equal(next.Config, i.Config) {
		return next, nil
	}
	changed := map[string]string{}
	for key, value := range next.Config {
		if idmap.IsKey(key) {
			changed[key] = value
		}
	}
	return next, s.propose(ctx, state.KindInstancePower, state.InstancePower{ID: i.ID, Generation: i.Generation, Running: i.Running, Config: changed}, nil)
}
