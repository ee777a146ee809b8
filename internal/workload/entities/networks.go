package entities

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"incusd/api"
	"incusd/internal/base/collect"
	"incusd/internal/config/support"
	"incusd/internal/host/network"
	"incusd/internal/raftstore"
	"incusd/internal/state"
	"incusd/internal/workload/overlay"
)

// CreateNetwork creates a managed network. With target it does the first of two steps: it only defines the network for
// that member.
func (s *Service) CreateNetwork(ctx context.Context, project string, post api.NetworksPost, target string, by *api.EventRequestor) error {
	post.Type = cmp.Or(post.Type, network.DefaultType)
	if err := network.ValidateName(post.Type, post.Name); err != nil {
		return err
	}
	view, err := s.env.Store.Read(ctx)
	if err != nil {
		return err
	}
	support.Warn(ctx, network.Warnings(post.Type, nil, post.Config))
	config, err := network.Validate(post.Type, post.Name, post.Config, nil)
	if err != nil {
		return err
	}
	owner := view.Owner(project, state.ProjectFeatureNetworks)
	if owner != api.DefaultProject {
		return api.Errorf(api.BadRequest, "Network type %q doesn't support being in a project other than %q", post.Type, api.DefaultProject).
			WithHint("create it in project %q, or set features.networks=false on the project", api.DefaultProject)
	}
	if target == "" && isNew(view, owner, post.Name) {
		if config, err = s.machine.cfg.Network.FillIn(post.Type, config); err != nil {
			return err
		}
	}
	row := state.Entity{Kind: state.EntityNetwork, Project: owner, Name: post.Name, Type: post.Type, Description: post.Description, Config: config}
	create := func() error { return s.create(ctx, view, row, target, by) }
	if target == "" && row.IsOverlay() && isNew(view, owner, post.Name) {
		return s.machine.cfg.Tunnels.Admit(ctx, view.View, owner, post.Name, config["bridge.mtu"], create)
	}
	return create()
}

// AffectsHost reports whether a network key affects the host beyond the network: member-specific keys, such as external
// interfaces, keys with raw options for another program, and the keys of overlays, which open a port.
func AffectsHost(key string) bool {
	return network.MemberSpecific("", key) || strings.HasPrefix(key, "raw.") || isOverlayKey(key)
}

// isNew reports whether a network is not created yet, so that addresses can be chosen for it.
func isNew(view *raftstore.View, project, name string) bool {
	row, ok := view.Network(project, name)
	return !ok || !row.Created || row.Deleting
}

// sharesParent reports whether the parent of a physical network is a bridge of this host, which several networks can
// use. Each member has a parent of its own; this member's parent stands for all.
func (s *Service) sharesParent(view *raftstore.View, row *state.Entity) bool {
	if row.Kind != state.EntityNetwork || !network.TraitsOf(row.Type).ExclusiveParent {
		return false
	}
	parent := row.Config["parent"]
	if defined, ok := view.Network(row.Project, row.Name); ok && parent == "" {
		parent = defined.Members[s.env.Store.ID()].Config["parent"]
	}
	all, err := s.machine.cfg.Network.Interfaces()
	return err == nil && slices.ContainsFunc(all, func(n api.Network) bool { return n.Name == parent && n.Type == "bridge" })
}

// UpdateNetwork changes a network; see UpdatePool. If a bridge becomes an overlay, it calls leases for the leases of the
// members that answer, by ID.
func (s *Service) UpdateNetwork(ctx context.Context, project, name, target string, change func(api.Network) (api.NetworkPut, error),
	leases func(*raftstore.View) map[string][]api.NetworkLease, by *api.EventRequestor,
) error {
	return s.env.Modify(ctx, func(view *raftstore.View) error {
		now, err := Network(view, project, name, target)
		if err != nil {
			return err
		}
		row, _ := view.Network(now.Project, name)
		put, err := change(*now)
		if err != nil {
			return err
		}
		support.Warn(ctx, network.Warnings(row.Type, now.Config, put.Config))
		config, err := network.Validate(row.Type, row.Name, put.Config, now.Config)
		if err != nil {
			return err
		}
		if target == "" && row.Created {
			if config, err = s.refill(row, config); err != nil {
				return err
			}
		}
		if err := overlay.CheckChange(view.View, row, now.Config, config); err != nil {
			return err
		}
		if row.IsOverlay() || config["bridge.mode"] != "overlay" {
			return s.update(ctx, row, view, target, put.Description, config, by)
		}
		body, err := updateOf(view, row, target, put.Description, config)
		if err != nil {
			return err
		}
		return s.machine.cfg.Tunnels.Admit(ctx, view.View, row.Project, row.Name, config["bridge.mtu"], func() (err error) {
			if body.Leases, err = leasesToKeep(view, row, leases(view)); err != nil {
				return err
			}
			return s.change(ctx, row, state.KindEntityUpdate, body, by)
		})
	})
}

// refill chooses the addresses that a change sets to "auto". An address that the change leaves out is none.
func (s *Service) refill(row *state.Entity, config map[string]string) (map[string]string, error) {
	auto := false
	asked := collect.Merge(config, nil)
	for _, key := range []string{"ipv4.address", "ipv6.address"} {
		if asked[key] == "auto" {
			auto = true
		} else if asked[key] == "" {
			asked[key] = "none"
		}
	}
	if !auto {
		return config, nil
	}
	return s.machine.cfg.Network.FillIn(row.Type, asked)
}

// RenameNetwork gives a network another name.
func (s *Service) RenameNetwork(ctx context.Context, project, name, newName string, by *api.EventRequestor) error {
	row, err := s.network(ctx, project, name)
	if err != nil {
		return err
	}
	if err := network.ValidateName(row.Type, newName); err != nil {
		return err
	}
	return s.rename(ctx, row, newName, by)
}

// DeleteNetwork removes a network that nothing uses.
func (s *Service) DeleteNetwork(ctx context.Context, project, name string, by *api.EventRequestor) error {
	row, err := s.network(ctx, project, name)
	if err != nil {
		return err
	}
	return s.remove(ctx, row, by)
}

func (s *Service) network(ctx context.Context, project, name string) (*state.Entity, error) {
	view, err := s.env.Store.Read(ctx)
	if err != nil {
		return nil, err
	}
	return NetworkRow(view, project, name)
}

// Interfaces lists this member's interfaces by name, without those that are managed networks.
func (s *Service) Interfaces(context.Context) ([]api.Network, error) {
	all, err := s.machine.cfg.Network.Interfaces()
	if err != nil {
		return nil, err
	}
	managed := map[string]bool{}
	for _, e := range s.env.Store.Local().Entities(state.EntityNetwork) {
		managed[e.Name] = network.TraitsOf(e.Type).OwnsBridge
	}
	all = slices.DeleteFunc(all, func(n api.Network) bool { return managed[n.Name] })
	for i := range all {
		all[i].Project = api.DefaultProject
	}
	return all, nil
}

// NetworkState returns the current state of an interface on this member. For a network without an interface of its own,
// that is the parent interface.
func (s *Service) NetworkState(_ context.Context, name string) (*api.NetworkState, error) {
	row, ok := s.env.Store.Local().Network(api.DefaultProject, name)
	if ok && network.TraitsOf(row.Type).NeedsParent {
		if parent := row.Members[s.env.Store.ID()].Config["parent"]; parent != "" {
			name = parent
		}
	}
	return s.machine.cfg.Network.State(name)
}

// NetworkLeases lists the addresses that a network has given out on this member.
func (s *Service) NetworkLeases(_ context.Context, project, name string) ([]api.NetworkLease, error) {
	view := s.env.Store.Local()
	row, err := NetworkRow(view, project, name)
	if err != nil {
		return nil, err
	}
	record, err := s.localRecord(row)
	if err != nil {
		return nil, err
	}
	leases, err := s.machine.cfg.Network.Leases(networkFrom(record))
	if err != nil {
		return nil, err
	}
	leases = withOwn(leases, ownLeases(view, row, s.env.Store.ID()))
	where := state.Standalone
	if m, ok := view.Member(s.env.Store.ID()); ok {
		where = m.Name
	}
	for i := range leases {
		leases[i].Project = row.Project
		if leases[i].Type != "gateway" { // the gateway is the same on every member
			leases[i].Location = where
		}
	}
	return leases, nil
}
