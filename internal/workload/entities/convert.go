package entities

import (
	"context"
	"errors"
	"fmt"
	"maps"

	"incusd/api"
	"incusd/internal/base/collect"
	"incusd/internal/host/network"
	"incusd/internal/localstore"
	"incusd/internal/raftstore"
	"incusd/internal/state"
)

// A standalone server that joins with its data keeps its pools, networks and volumes. Their records pass to rows of the cluster,
// which may have other IDs and names.

// A Conversion has the ID of an entity of the standalone server, and that of its row in the cluster. To is empty for an empty pool
// that the server gives up.
type Conversion struct {
	From string `json:"from"`
	To   string `json:"to,omitempty"`
}

// keptPart returns the member's part of a pool or network for which the server keeps its own, which has the ID own.
func (m *Machine) keptPart(j joining, own string) (state.EntityMember, error) {
	n, ok := m.record(own)
	if !ok || !n.Done {
		return state.EntityMember{}, api.Errorf(api.Conflict, "this server's own one has changed").WithHint("join again")
	}
	part, config := state.EntityMember{Status: state.EntityPending}, collect.Merge(n.Config, j.own)
	if n.Kind == state.EntityPool {
		if !maps.Equal(config, n.Config) {
			return part, api.Errorf(api.Conflict, "this server's pool %q becomes its part of it, and keeps its own keys", n.Name).
				WithHint("remove the pool from member_config")
		}
		var err error
		if config, err = m.cfg.Storage.PlanRename(poolFrom(n), j.goal.Name); err != nil {
			return part, err
		}
		part.Mark = poolFrom(n).AdoptedOwner()
	}
	part.Config = ownKeys(&state.Entity{Kind: n.Kind, Type: n.Type}, config)
	return part, nil
}

// Suspend keeps the applier from reconciling the host with the database in use, and hides the pools of that database, whose paths
// may change. No container can start until the next database is in use.
func (b *Builder) Suspend() { b.applier.machine.suspended.Store(new(b.applier.env.Store.ID())) }

func (m *Machine) isSuspended(owner string) bool {
	database := m.suspended.Load()
	return database != nil && *database == owner
}

// Convert transfers entities to the member self of view, and gives them their new names on the host. It skips those that have no
// row. The applier must be suspended. Repeating an interrupted call completes it.
func (b *Builder) Convert(ctx context.Context, view *raftstore.View, self string, conversions []Conversion) error {
	m := b.applier.machine
	for _, c := range conversions {
		n, ok := m.record(c.From)
		if !ok || n.Owner == self {
			continue
		}
		var err error
		row, exists := view.Entity(c.To)
		hasRow := exists && !row.Deleting && row.Members[self].Status != ""
		if c.To == "" {
			_, err = m.setFate(n, "") // it is removed only if it has no data
		} else if hasRow {
			err = m.convert(ctx, n, goalOf(row, row.Members[self], self))
		}
		if n.Kind == state.EntityNetwork && (err != nil || !hasRow) {
			if err != nil { // the applier tries again, and reports the failure
				b.applier.env.Log.Warn("cannot give a network the cluster's configuration", "name", n.Name, "err", err)
			}
			n.ReservedFor = c.To
			err = m.cfg.Records.SetResource(n)
		}
		if err != nil {
			return fmt.Errorf("%s %q: %w", kindText(n.Kind), n.Name, err)
		}
	}
	return nil
}

// A reservedError says that a network must wait for its name, which a bridge of the joined server still has.
type reservedError struct{ error }

func (e reservedError) Unwrap() error { return e.error }

// checkUnreserved fails with a reservedError if creating n would take over a bridge that Convert has left under its old name. A bridge
// with a row keeps that name until it is renamed. One without a row keeps it while its containers need its subnets.
func (m *Machine) checkUnreserved(n localstore.Resource) error {
	for _, old := range m.cfg.Records.ResourcesNamed(n.Kind, n.Name) {
		if old.ReservedFor == "" || old.ReservedFor == n.ID {
			continue
		}
		refusal := api.Errorf(api.InUse, "this server's own bridge still has the name %q, since the join has failed for it", n.Name)
		if old.Owner == n.Owner {
			return reservedError{refusal.WithHint("see incus warning list for the network that has failed, and repair or delete it")}
		}
		if network.AddsSubnets(networkFrom(n), networkFrom(old)) && m.cfg.Network.HasNICs(old.Name) {
			return reservedError{refusal.WithHint("stop its containers; incus admin recover imports those that the cluster lacks")}
		}
	}
	return nil
}

// convert replaces the record n with one for the goal g. The applier applies the remaining differences.
func (m *Machine) convert(ctx context.Context, n localstore.Resource, g goal) error {
	ctx, cancel := context.WithTimeout(ctx, stepTimeout)
	defer cancel()
	defer m.lockQueue(n)()
	next := g.record()
	next.Done, next.Used = true, next.Mark != ""
	var err error
	switch n.Kind {
	case state.EntityPool:
		next.Revision = 0
		next.Config = collect.Merge(n.Config, ownKeys(&state.Entity{Kind: n.Kind, Type: n.Type}, g.Config))
		err = m.cfg.Storage.RenamePool(ctx, poolFrom(n), poolFrom(next))
		if err == nil { // the host may have rebooted since an interrupted call
			_ = m.cfg.Storage.MountPool(ctx, poolFrom(next)) // the applier tries again, and reports the failure
		}
	case state.EntityNetwork:
		next.Revision = 0
		_, err = networkDriver{}.update(ctx, m, n, next)
	case state.EntityVolume:
		next.Config = n.Config
		if !g.matches(next) {
			next.Revision = 0
		}
		if next.Name != n.Name || next.Project != n.Project {
			_, err = volumeDriver{}.update(ctx, m, n, next)
		}
		if errors.As(err, new(untouched)) { // the applier tries again, and reports the failure
			next.Name, next.Project, next.Revision, err = n.Name, n.Project, 0, nil
		}
	}
	if err != nil {
		return err
	}
	if err := m.cfg.Records.SetResource(next); err != nil || next.ID == n.ID {
		return err
	}
	return m.forget(n)
}

// AwaitCreated waits until the online members have reported on a pool or network. With all, it fails if any of them has failed, and
// otherwise only if this member has.
func (s *Service) AwaitCreated(ctx context.Context, row *state.Entity, all bool) error {
	if all {
		return s.awaitReports(ctx, row.Result())
	}
	self := s.env.Store.ID()
	view, now, err := s.await(ctx, row.Result(), func(view *raftstore.View, now *state.Entity) []string {
		if part := now.Members[self]; part.Status == state.EntityPending || part.Revision < now.Revision {
			return []string{view.MemberName(self)}
		}
		return nil
	})
	if err != nil || now == nil || now.Members[self].Status == state.EntityCreated {
		return err
	}
	return api.Errorf(api.EntityFailed, "The %s %q has failed on %s: %s", kindText(now.Kind), now.Name, view.MemberName(self), now.Members[self].Reason)
}
