package entities

import (
	"context"

	"incusd/api"
	"incusd/internal/localstore"
)

// A server may take the place of a former member: its state was restored from a backup, or it has joined with a
// token of "cluster replace". If the disks of the former member are still there, this server goes on using the pools
// and volumes on them. They keep their mark, which has the former member's ID.

// takeOver looks for an entity on the disks of a former member and, if it is there, activates and records it. Otherwise
// found is false, and next is the record of its replacement.
func (m *Machine) takeOver(ctx context.Context, n localstore.Made) (next localstore.Made, found bool, err error) {
	if n.Mark == "" {
		return n, false, nil
	}
	n, found, err = driverOf(n.Kind).takeOver(ctx, m, n)
	if !found || err != nil {
		return n, found, err
	}
	n.Done = true
	return n, true, m.cfg.Records.SetMade(n)
}

// remount looks for a pool that is unavailable under the other markers that its disk may have, and activates it. This
// recovers a predecessor's disk that was mounted only after an empty pool had been created on its mount point.
func (m *Machine) remount(ctx context.Context, n localstore.Made, former []api.FormerPool) bool {
	defer m.lockQueue(n)()
	current := poolFrom(n).Owner
	for _, f := range former {
		n.Mark, n.Used = f.Mark, true
		if f.Mark == current {
			continue
		}
		if _, found := m.cfg.Storage.FindPool(ctx, poolFrom(n)); found {
			return m.cfg.Records.SetMade(n) == nil
		}
	}
	return false
}
