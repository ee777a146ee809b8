package entities

import (
	"context"
	"slices"

	"incusd/internal/localstore"
	"incusd/internal/state"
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

// disown drops an entity that this server no longer uses. If a failed join found the entity on a disk, the entity stays
// there. Otherwise disown removes it.
func (m *Machine) disown(ctx context.Context, n localstore.Made) error {
	defer m.lockQueue(n)()
	if now, ok := m.record(n.ID); !ok || now.Owner != n.Owner {
		return nil // another goroutine was faster, and the next join may have made the entity anew
	}
	if !m.stays(n) {
		return m.clear(ctx, n)
	}
	if err := driverOf(n.Kind).release(ctx, m, n); err != nil {
		return err
	}
	m.usable.set(n.ID, false)
	return m.cfg.Records.ClearMade(n.ID)
}

// stays reports whether an entity is on a disk that this server has found and never used as a member.
func (m *Machine) stays(n localstore.Made) bool {
	if n.Pool == "" {
		return n.Mark != "" && !n.Used
	}
	return slices.ContainsFunc(m.cfg.Records.MadeNamed(state.EntityPool, n.Pool), func(pool localstore.Made) bool {
		return pool.Owner == n.Owner && m.stays(pool)
	})
}
