package entities

import (
	"cmp"
	"context"

	"incusd/api"
	"incusd/internal/host/storage"
	"incusd/internal/localstore"
	"incusd/internal/state"
)

// A server may take the place of a former member: its state was restored from a backup, or it has joined with a
// token of "cluster replace". If the disks of the former member are still there, this server goes on using the pools
// and volumes on them. They keep their mark, which has the former member's ID.

// takeOver looks for an entity on the disks of a former member and, if it is there, activates and records it. Otherwise
// found is false, and next is the record of its replacement.
func (m *Machine) takeOver(ctx context.Context, n localstore.Resource) (next localstore.Resource, found bool, err error) {
	if n.Mark == "" {
		return n, false, nil
	}
	n, found, err = driverOf(n.Kind).takeOver(ctx, m, n)
	if !found || err != nil {
		return n, found, err
	}
	n.Done = true
	return n, true, m.cfg.Records.SetResource(n)
}

// remount looks for a pool that is unavailable under the other markers that its disk may have, and activates it. This
// recovers a predecessor's disk that was mounted only after an empty pool had been created on its mount point.
func (m *Machine) remount(ctx context.Context, n localstore.Resource, row *state.Entity, former []api.FormerPool) bool {
	defer m.lockQueue(n)()
	current := poolFrom(n).Owner
	if owner := m.unrecordedOwner(ctx, poolFrom(n), row); owner != "" {
		former = append(former, api.FormerPool{Mark: owner})
	}
	for _, f := range former {
		n.Mark, n.Used = f.Mark, true
		if f.Mark == current {
			continue
		}
		if _, found, _ := m.cfg.Storage.FindPool(ctx, poolFrom(n)); found { // the next start retries after an error
			return m.cfg.Records.SetResource(n) == nil
		}
	}
	return false
}

// unrecordedOwner returns the member whose part of a pool is on the pool's source, unless that is a current member. It finds
// a predecessor that the cluster has no record of, such as one that joined after a backup. row is nil if it is unknown.
func (m *Machine) unrecordedOwner(ctx context.Context, pool storage.Pool, row *state.Entity) string {
	owner := m.cfg.PoolOwner(ctx, pool)
	if row != nil {
		for member, part := range row.Members {
			if cmp.Or(part.Mark, member) == owner {
				return ""
			}
		}
	}
	return owner
}
