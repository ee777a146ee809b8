package api

import (
	"context"
	"maps"
	"net/url"
	"slices"

	"incusd/api"
	"incusd/internal/peer"
	"incusd/internal/raftstore"
	"incusd/internal/state"
	"incusd/internal/workload/entities"
	"incusd/internal/workload/volumes"
)

// getVolumeStates is where a member says how full its volumes on a pool are, or one of them.
var getVolumeStates = peer.Get[map[string]*api.StorageVolumeState]("/internal/volumes/states")

// volumeStateGet says how full a volume is: GET /1.0/storage-pools/NAME/volumes/custom/VOLUME/state. The member that has
// the volume answers.
func (s *Server) volumeStateGet(c *call) (reply, error) {
	if err := customOnly(c); err != nil {
		return reply{}, err
	}
	view, scope, err := s.scoped(c)
	if err != nil {
		return reply{}, err
	}
	row, err := entities.VolumeRow(view, s.volumeAt(c, view, scope.name))
	if err != nil {
		return reply{}, unlessStale(view, api.AsError(err))
	}
	if home, ok := view.Member(row.Home()); ok && home.ID != s.cfg.Store.ID() {
		m, err := s.other(c, view, home.Name)
		return s.forward(c, m), err
	}
	now, err := s.cfg.Entities.VolumeState(c.Context(), row.ID)
	return ok(view, now), err
}

// volumeStates asks the members that have the volumes how full those are. It returns the answers by the volumes' IDs, and
// leaves out members that do not answer in time. If only is not empty, it is the ID of the one volume that matters.
func (s *Server) volumeStates(ctx context.Context, view *raftstore.View, rows []*state.Entity, pool, only string) map[string]*api.StorageVolumeState {
	ctx, cancel := context.WithTimeout(ctx, stateTimeout)
	defer cancel()
	on := func(member string) bool {
		return slices.ContainsFunc(rows, func(e *state.Entity) bool { return e.Home() == member })
	}
	having := slices.DeleteFunc(s.online(view), func(m *state.Member) bool { return !on(m.ID) })
	all := make(map[string]*api.StorageVolumeState)
	if on(s.cfg.Store.ID()) {
		all = s.ownVolumeStates(ctx, pool, only)
	}
	query := url.Values{"pool": {pool}, "id": {only}}
	for _, theirs := range askWithin(ctx, s, stateTimeout, having, getVolumeStates.With("?"+query.Encode())) {
		maps.Copy(all, theirs)
	}
	return all
}

func (s *Server) ownVolumeStates(ctx context.Context, pool, only string) map[string]*api.StorageVolumeState {
	if only == "" {
		return s.cfg.Entities.VolumeStates(ctx, pool)
	}
	now, err := s.cfg.Entities.VolumeState(ctx, only)
	if err != nil {
		return map[string]*api.StorageVolumeState{}
	}
	return map[string]*api.StorageVolumeState{only: now}
}

// volumeStatesGet says to another member how full the volumes of this one are: GET /internal/volumes/states.
func (s *Server) volumeStatesGet(c *call, _ peer.None) (map[string]*api.StorageVolumeState, error) {
	return s.ownVolumeStates(c.Context(), c.param("pool"), c.param("id")), nil
}

func fullVolume(view *raftstore.View, row *state.Entity, v api.StorageVolume, now *api.StorageVolumeState) api.StorageVolumeFull {
	full := api.StorageVolumeFull{StorageVolume: v, Backups: []api.StorageVolumeBackup{}, Snapshots: []api.StorageVolumeSnapshot{}, State: now}
	for _, snap := range view.Snapshots(row.ID) {
		full.Snapshots = append(full.Snapshots, volumes.ShowSnapshot(row, snap))
	}
	return full
}
