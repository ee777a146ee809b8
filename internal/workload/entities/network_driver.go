package entities

import (
	"context"
	"errors"

	"incusd/api"
	"incusd/internal/base/collect"
	"incusd/internal/host/network"
	"incusd/internal/localstore"
	"incusd/internal/state"
)

// networkDriver is the driver of managed networks.
type networkDriver struct{}

// networkFrom returns the network of a record.
func networkFrom(n localstore.Resource) network.Network {
	return network.Network{ID: n.ID, Project: n.Project, Name: n.Name, Type: n.Type, Config: n.Config}
}

func (networkDriver) queue(_, name string) string { return state.EntityNetwork + " " + name }

func (networkDriver) holds(n localstore.Resource, leaving bool) []string {
	if leaving {
		return []string{freeLinks}
	}
	return interfaces(networkFrom(n).CreatedLinks())
}

func (networkDriver) needs(n localstore.Resource, changes bool) []string {
	needed := interfaces(networkFrom(n).RequiredLinks())
	if changes {
		needed = append(needed, freeLinks)
	}
	return needed
}

func (networkDriver) check(ctx context.Context, m *Machine, n localstore.Resource) error {
	return m.cfg.Network.Check(ctx, networkFrom(n))
}

func (networkDriver) create(ctx context.Context, m *Machine, n localstore.Resource) (map[string]string, error) {
	return nil, m.cfg.Network.Create(ctx, networkFrom(n))
}

func (networkDriver) start(ctx context.Context, m *Machine, n localstore.Resource) error {
	return m.cfg.Network.Start(ctx, networkFrom(n))
}

// startsFirst is false since a change may be what makes a network usable, such as another parent interface.
func (networkDriver) startsFirst() bool { return false }

func (networkDriver) update(ctx context.Context, m *Machine, before, next localstore.Resource) (map[string]string, error) {
	err := m.cfg.Network.Update(ctx, networkFrom(before), networkFrom(next))
	switch {
	case err == nil:
		return nil, nil
	case errors.As(err, new(network.RollbackError)):
		return nil, halfChanged{err}
	}
	return nil, untouched{err}
}

func (networkDriver) remove(ctx context.Context, m *Machine, n localstore.Resource) error {
	return m.cfg.Network.Delete(ctx, networkFrom(n))
}

// takeOver finds nothing: no disk has a network.
func (networkDriver) takeOver(_ context.Context, _ *Machine, n localstore.Resource) (localstore.Resource, bool, error) {
	n.Mark = ""
	return n, false, nil
}

func (networkDriver) isOwnKey(ofType, key string) bool { return network.MemberSpecific(ofType, key) }

func (networkDriver) ownKeys(ofType string) []string {
	return []string{network.TraitsOf(ofType).MemberKey}
}

func (networkDriver) withOwn(g goal, own map[string]string) (goal, map[string]string, error) {
	own, err := network.Validate(g.Type, g.Name, own, nil)
	if err != nil {
		return g, nil, err
	}
	g.Config = collect.Merge(g.Config, own)
	return g, own, nil
}

func (networkDriver) checkServer(_ context.Context, _ *Machine, g goal) error {
	if !network.TraitsOf(g.Type).NeedsParent || g.Config["parent"] != "" {
		return nil
	}
	return api.Errorf(api.ConfigInvalid, "it requires a parent interface on this server").
		WithHint("add to member_config: {entity: network, name: %s, key: parent, value: INTERFACE}", g.Name)
}
