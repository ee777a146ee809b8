package entities

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"incusd/api"
	"incusd/internal/host/storage"
	"incusd/internal/localstore"
	"incusd/internal/state"
)

// When a server replaces its database, the entities of the former one stay on the host. Those that the new database has
// rows for are adopted. The others follow their recorded localstore.Retention: data is deleted only with RetentionDiscard.

// setFate records the fate of an entity, unless its record has changed owner. It returns false in that case.
func (m *Machine) setFate(n localstore.Resource, fate localstore.Retention) (bool, error) {
	defer m.lockQueue(n)()
	now, ok := m.record(n.ID)
	if !ok || now.Owner != n.Owner {
		return false, nil
	}
	if now.Retention == fate {
		return true, nil
	}
	now.Retention = fate
	return true, m.cfg.Records.SetResource(now)
}

// isAdoptable reports whether another database may take over the entity of a record.
func isAdoptable(n localstore.Resource) bool {
	return n.Done && n.Retention != localstore.RetentionDiscard
}

// adopt transfers an entity of a former database to the member of g. It changes nothing on the host.
func (m *Machine) adopt(g goal) error {
	defer m.lockQueue(g.record())()
	n, ok := m.record(g.ID)
	if !ok || n.Owner == g.Member {
		return nil
	}
	if g.isElsewhere(n) {
		return m.forget(n)
	}
	if n.Kind == state.EntityPool {
		n.Mark, n.Used = poolFrom(n).Owner, true
	}
	n.Owner, n.Retention, n.Revision = g.Member, "", 0 // revisions of different databases are not comparable
	if n.Name == g.Name {
		n.ReservedFor = ""
	}
	if g.matches(n) {
		n.Revision = g.Revision
	}
	return m.cfg.Records.SetResource(n)
}

// isElsewhere reports whether a record and its row differ in a way that no update reconciles: a volume was moved after a backup,
// or a pool was recovered under another name. Such a record must not be adopted, or deleting the row would delete data at a
// location that the row does not name. The member looks for the entity as a server without records does.
func (g goal) isElsewhere(n localstore.Resource) bool {
	if n.Kind == state.EntityPool {
		return n.Name != g.Name
	}
	return n.Kind == state.EntityVolume && (n.Pool != g.Pool || n.Project != g.Project)
}

// isAdoptedOntoOther reports whether a volume that was just adopted could not get the name of its row, because another volume
// has it on the disk. That happens when a restore has undone a rename, and the name was reused after the backup. As on a server
// without records, the row then refers to the volume with its name, and the renamed one is left for incus admin recover.
func isAdoptedOntoOther(before, next localstore.Resource, err error) bool {
	return before.Kind == state.EntityVolume && before.Revision == 0 && before.Name != next.Name && errors.Is(err, api.Conflict)
}

// matches reports whether the recorded entity needs no change.
func (g goal) matches(n localstore.Resource) bool {
	return n.Name == g.Name && maps.Equal(n.Config, g.Config)
}

// supersede forgets the kept entities that have the name of n, which is about to be created. A kept pool stays on its
// disk. A kept network is reconfigured in place, so that running containers stay connected.
func (m *Machine) supersede(ctx context.Context, n localstore.Resource) error {
	candidates := m.cfg.Records.ResourcesNamed(n.Kind, n.Name)
	if n.Kind == state.EntityPool && n.Mark != "" { // a kept pool may have been recovered under another name
		candidates = append(candidates, slices.DeleteFunc(m.cfg.Records.Resources(), func(old localstore.Resource) bool {
			return old.Kind != n.Kind || old.Config["source"] != n.Config["source"]
		})...)
	}
	for _, old := range candidates {
		if old.Retention != localstore.RetentionKeep || old.ID == n.ID || old.Owner == n.Owner {
			continue
		}
		if n.Kind == state.EntityNetwork && old.Type == n.Type {
			if err := m.cfg.Network.Update(ctx, networkFrom(old), networkFrom(n)); err != nil {
				return err
			}
		}
		if err := m.cfg.Records.ClearResource(old.ID); err != nil {
			return err
		}
	}
	return nil
}

// disown applies the fate of an entity whose database this server has abandoned.
func (m *Machine) disown(ctx context.Context, n localstore.Resource) error {
	defer m.lockQueue(n)()
	owner := n.Owner
	n, ok := m.record(n.ID)
	switch {
	case !ok || n.Owner != owner:
		return nil // another goroutine was faster, and the next join may have created the entity again
	case n.Retention == localstore.RetentionKeep:
		return nil
	case n.Kind == state.EntityPool && n.Done:
		return m.disownPool(ctx, n)
	case n.Kind == state.EntityVolume && n.Done && n.Retention != localstore.RetentionDiscard:
		return m.forget(n)
	}
	return m.clear(ctx, n)
}

func (m *Machine) disownPool(ctx context.Context, n localstore.Resource) error {
	if n.Retention == localstore.RetentionDiscard {
		return m.discardPool(ctx, n)
	}
	if n.Mark != "" && !n.Used { // a failed join has found it on a disk
		if err := m.cfg.Storage.ReleasePool(ctx, poolFrom(n)); err != nil {
			return err
		}
		return m.forget(n)
	}
	contents, err := m.contents(ctx, n)
	switch {
	case errors.Is(err, api.Unavailable):
		return m.forget(n)
	case err != nil:
		return err
	case len(contents) > 0:
		n.Retention = localstore.RetentionKeep
		return m.cfg.Records.SetResource(n)
	}
	return m.clear(ctx, n)
}

// discardPool removes a pool with its containers and volumes.
func (m *Machine) discardPool(ctx context.Context, n localstore.Resource) error {
	if err := m.cfg.RemoveContainers(ctx); err != nil {
		return err
	}
	contents, err := m.contents(ctx, n)
	if err != nil && !errors.Is(err, api.Unavailable) { // DeletePool leaves a missing disk alone
		return err
	}
	for _, v := range contents {
		if err := m.cfg.Storage.DeleteVolume(ctx, poolFrom(n), v); err != nil {
			return err
		}
	}
	return m.clear(ctx, n)
}

// contents is listPool for a pool that may have to be mounted first.
func (m *Machine) contents(ctx context.Context, pool localstore.Resource) ([]storage.Volume, error) {
	contents, err := m.listPool(ctx, poolFrom(pool))
	if errors.Is(err, api.Unavailable) && m.cfg.Storage.MountPool(ctx, poolFrom(pool)) == nil {
		return m.listPool(ctx, poolFrom(pool))
	}
	return contents, err
}

// listPool lists the container volumes, custom volumes, snapshots and replicas in a pool.
func (m *Machine) listPool(ctx context.Context, pool storage.Pool) ([]storage.Volume, error) {
	volumes, err := m.cfg.Storage.Volumes(ctx, pool)
	if err != nil {
		return nil, err
	}
	replicas, err := m.cfg.Storage.LatestCheckpoints(ctx, pool, state.ReplicaChainPrefix)
	return append(volumes, replicas...), err
}

// forget deletes the record of an entity, and leaves the entity on the host.
func (m *Machine) forget(n localstore.Resource) error {
	m.usable.Delete(n.ID)
	return m.cfg.Records.ClearResource(n.ID)
}

// Abandon removes the resources created for the database owner. Those that cannot be removed stay recorded, and the
// applier retries.
func (m *Machine) Abandon(ctx context.Context, owner string) error {
	ctx, cancel := context.WithTimeout(ctx, stepTimeout)
	defer cancel()
	all := slices.DeleteFunc(m.cfg.Records.Resources(), func(n localstore.Resource) bool { return n.Owner != owner })
	all = inOrder(all, func(n localstore.Resource) localstore.Resource { return n })
	slices.SortStableFunc(all, func(x, y localstore.Resource) int { return byKind(x.Kind, y.Kind) })
	slices.Reverse(all)
	var errs []error
	for _, n := range all {
		if err := m.disown(ctx, n); err != nil {
			errs = append(errs, fmt.Errorf("remove %s %q: %w", kindText(n.Kind), n.Name, err))
		}
	}
	return errors.Join(errs...)
}
