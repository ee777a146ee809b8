package entities

import (
	"context"

	"incusd/internal/base/lock"
	"incusd/internal/host/storage"
	"incusd/internal/localstore"
	"incusd/internal/state"
)

// LocalVolume returns a custom volume as it is on this member's disk. That stays true while the caller holds its lock. It
// fails with api.Unavailable if the volume has not been created.
func (s *Service) LocalVolume(row *state.Entity) (storage.Pool, storage.Volume, error) {
	record, err := s.localRecord(row)
	if err != nil {
		return storage.Pool{}, storage.Volume{}, err
	}
	pool, err := s.machine.poolOf(record)
	return pool, volumeFrom(record), err
}

// CheckUnneeded fails with api.InUse if a setting of this server names one of its volumes.
func (s *Service) CheckUnneeded(row *state.Entity) error {
	return s.machine.checkUnneeded(localstore.Resource{Kind: row.Kind, Project: row.Project, Pool: row.Pool, Name: row.Name})
}

// lockVolume locks an entity that is a volume against its other users.
func (m *Machine) lockVolume(ctx context.Context, n localstore.Resource, mode lock.Mode, purpose string) (unlock func(), err error) {
	if n.Kind != state.EntityVolume {
		return func() {}, nil
	}
	if unlock, err = m.cfg.Locks.Lock(ctx, n.ID, lock.Request{Mode: mode, Purpose: purpose}); err != nil {
		return nil, untouched{err}
	}
	return unlock, nil
}

// purgeSnapshots deletes the snapshots of a deleted entity that is a volume, unless they have gone with their pool.
func (m *Machine) purgeSnapshots(ctx context.Context, g goal) error {
	if g.Kind != state.EntityVolume {
		return nil
	}
	if _, err := m.Pool(g.Member, g.Pool); err != nil {
		return nil
	}
	return m.cfg.PurgeSnapshots(ctx, g.ID)
}
