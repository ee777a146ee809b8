package entities

import (
	"cmp"
	"context"
	"errors"

	"incusd/api"
	"incusd/internal/base/collect"
	"incusd/internal/host/storage"
	"incusd/internal/localstore"
	"incusd/internal/state"
)

// poolDriver is the driver of storage pools.
type poolDriver struct{}

// poolFrom returns the pool of a record.
func poolFrom(n localstore.Resource) storage.Pool {
	return storage.Pool{ID: n.ID, Owner: cmp.Or(n.Mark, n.Owner), Name: n.Name, Driver: n.Type, Config: n.Config}
}

func (poolDriver) queue(_, name string) string { return state.EntityPool + " " + name }

func (poolDriver) holds(_ localstore.Resource, leaving bool) []string {
	if leaving {
		return []string{freeDisks}
	}
	return nil
}

func (poolDriver) needs(n localstore.Resource, changes bool) []string {
	if changes && n.Config["source"] != "" {
		return []string{freeDisks}
	}
	return nil
}

func (poolDriver) check(ctx context.Context, m *Machine, n localstore.Resource) error {
	if err := m.cfg.Storage.CheckDriver(ctx, n.Type); err != nil {
		return err
	}
	if n.Mark != "" {
		if _, found, err := m.cfg.Storage.FindPool(ctx, poolFrom(n)); err != nil || found {
			return err
		}
		var err error
		if n, err = newInPlace(m, n); err != nil {
			return err
		}
	}
	return m.cfg.Storage.CheckPool(ctx, poolFrom(n))
}

func (poolDriver) create(ctx context.Context, m *Machine, n localstore.Resource) (map[string]string, error) {
	return m.cfg.Storage.CreatePool(ctx, poolFrom(n))
}

func (poolDriver) start(ctx context.Context, m *Machine, n localstore.Resource) error {
	return m.cfg.Storage.MountPool(ctx, poolFrom(n))
}

func (poolDriver) startsFirst() bool { return true }

func (poolDriver) update(ctx context.Context, m *Machine, before, next localstore.Resource) (map[string]string, error) {
	chosen, err := m.cfg.Storage.UpdatePool(ctx, poolFrom(before), poolFrom(next))
	if errors.Is(err, api.Unavailable) { // the disk was not there
		return nil, untouched{err}
	}
	return chosen, err
}

func (poolDriver) remove(ctx context.Context, m *Machine, n localstore.Resource) error {
	return m.cfg.Storage.DeletePool(ctx, poolFrom(n))
}

func (poolDriver) takeOver(ctx context.Context, m *Machine, n localstore.Resource) (localstore.Resource, bool, error) {
	config, found, err := m.cfg.Storage.FindPool(ctx, poolFrom(n))
	if err != nil {
		return n, false, err
	}
	if !found {
		n, err = newInPlace(m, n)
		return n, false, err
	}
	n.Config = config
	return n, true, m.cfg.Storage.MountPool(ctx, poolFrom(n))
}

// newInPlace returns the record of a pool that is created because the one of a former member was not found. It refuses a
// source that is a disk: the administrator has named that for another server, and on this one it may be any disk.
func newInPlace(m *Machine, n localstore.Resource) (localstore.Resource, error) {
	if disk := poolFrom(n).NamedDisk(); disk != "" {
		return n, api.Errorf(api.Unavailable, "'%s' was its source on the former server; here it is missing, or lacks the pool", disk)
	}
	n.Config = m.cfg.Storage.ReplacementConfig(poolFrom(n))
	n.Mark = ""
	return n, nil
}

func (poolDriver) isOwnKey(ofType, key string) bool { return storage.MemberSpecific(ofType, key) }

func (poolDriver) ownKeys(ofType string) []string { return storage.MemberKeys(ofType) }

func (poolDriver) withOwn(g goal, own map[string]string) (goal, map[string]string, error) {
	own, err := storage.ValidatePool(g.Type, nil, own)
	if err != nil {
		return g, nil, err
	}
	g.Config = collect.Merge(g.Config, own)
	return g, own, nil
}

func (poolDriver) checkServer(ctx context.Context, m *Machine, g goal) error {
	return m.cfg.Storage.CheckDriver(ctx, g.Type)
}
