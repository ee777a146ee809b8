package entities

import (
	"context"

	"incusd/api"
	"incusd/internal/host/storage"
	"incusd/internal/raftstore"
	"incusd/internal/state"
)

// VolumeRow returns the row of a custom volume.
func VolumeRow(view *raftstore.View, at VolumeAt) (*state.Entity, error) {
	_, row, err := at.rows(view)
	return row, err
}

// VolumeStates returns the usage of this member's custom volumes on a pool, by ID. It omits those that cannot be
// measured, and the rest when ctx ends.
func (s *Service) VolumeStates(ctx context.Context, pool string) map[string]*api.StorageVolumeState {
	all := make(map[string]*api.StorageVolumeState)
	for _, row := range s.env.Store.Local().Entities(state.EntityVolume) {
		if row.Pool != pool || row.Home() != s.env.Store.ID() || ctx.Err() != nil {
			continue
		}
		if now, err := s.volumeState(ctx, row); err == nil {
			all[row.ID] = now
		}
	}
	return all
}

// VolumeState returns the usage of a custom volume of this member.
func (s *Service) VolumeState(ctx context.Context, id string) (*api.StorageVolumeState, error) {
	row, ok := s.env.Store.Local().Entity(id)
	if !ok {
		return nil, api.Errorf(api.NotFound, "Storage pool volume not found")
	}
	return s.volumeState(ctx, row)
}

func (s *Service) volumeState(ctx context.Context, row *state.Entity) (*api.StorageVolumeState, error) {
	pool, volume, err := s.LocalVolume(row)
	if err != nil {
		return nil, err
	}
	used, _, err := s.machine.cfg.Storage.VolumeUsage(ctx, pool, volume)
	if err != nil || used < 0 {
		return &api.StorageVolumeState{}, err
	}
	usage := &api.StorageVolumeStateUsage{Used: uint64(used)}
	if size := volume.Config["size"]; size != "" {
		total, err := storage.ParseSize(size)
		if err != nil {
			return nil, err
		}
		usage.Total = int64(total)
	}
	return &api.StorageVolumeState{Usage: usage}, nil
}
