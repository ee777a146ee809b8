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
	"incusd/internal/workload/exports"
)

// getBackups is where a member lists its stored backups for another.
var getBackups = peer.Get[storedBackups]("/internal/backups")

// memberBackupsGet lists this member's stored backups by parent: GET /internal/backups[?parent=ID].
func (s *Server) memberBackupsGet(c *call, _ peer.None) (storedBackups, error) {
	return s.ownBackups(c.param("parent")), nil
}

func (s *Server) ownBackups(parent string) map[string][]exports.Stored {
	if parent == "" {
		return s.cfg.StoredBackups.All()
	}
	return map[string][]exports.Stored{parent: s.cfg.StoredBackups.List(parent)}
}

// storedBackups has the backups of instances and volumes by their IDs.
type storedBackups map[string][]exports.Stored

// collectBackups returns the stored backups of some parents. holders has the ID of the member of each; it should leave out
// the members that have just failed to respond.
func (s *Server) collectBackups(ctx context.Context, view *raftstore.View, holders map[string]string) storedBackups {
	only, asked := "", map[string]bool{}
	for parent, member := range holders {
		asked[member] = true
		if len(holders) == 1 {
			only = parent
		}
	}
	all := s.ownBackups(only)
	members := slices.DeleteFunc(s.online(view), func(m *state.Member) bool { return !asked[m.ID] })
	for _, theirs := range askAll(ctx, s, members, getBackups.With("?parent="+url.QueryEscape(only))) {
		maps.Copy(all, theirs)
	}
	return all
}

// instanceBackups is collectBackups for the instances whose state is known.
func (s *Server) instanceBackups(ctx context.Context, view *raftstore.View, rows []*state.Instance, now map[string]api.InstanceState) storedBackups {
	holders := map[string]string{}
	for _, i := range rows {
		if stateIn(now, i) != nil {
			holders[i.ID] = i.MemberID
		}
	}
	return s.collectBackups(ctx, view, holders)
}

// volumeBackups is collectBackups for the volumes whose state is known.
func (s *Server) volumeBackups(ctx context.Context, view *raftstore.View, rows []*state.Entity, now map[string]*api.StorageVolumeState) storedBackups {
	holders := map[string]string{}
	for _, row := range rows {
		if _, known := now[row.ID]; known {
			holders[row.ID] = row.Home()
		}
	}
	return s.collectBackups(ctx, view, holders)
}

func (all storedBackups) addToInstance(full api.InstanceFull, id string) api.InstanceFull {
	for _, b := range all[id] {
		full.Backups = append(full.Backups, showInstanceBackup(b))
	}
	return full
}

func (all storedBackups) addToVolume(full api.StorageVolumeFull, id string) api.StorageVolumeFull {
	for _, b := range all[id] {
		full.Backups = append(full.Backups, showVolumeBackup(b))
	}
	return full
}
