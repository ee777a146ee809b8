package catalog

import (
	"context"
	"slices"

	"incusd/internal/base/collect"
	"incusd/internal/host/storage"
	"incusd/internal/state"
)

// An unknownVolume is in a pool, but no row of this member refers to it.
type unknownVolume struct {
	pool   storage.Pool
	volume storage.Volume
	// record is nil if it cannot be read, and unreadable then says why.
	record     *record
	unreadable error
	// rowRootMissing is set if the instance has a row whose root volume belongs in this pool, but is not there.
	rowRootMissing bool
	// content is api.InstanceContainer or a custom volume's content type for a snapshot that may be salvaged, and otherwise empty.
	content string
}

// reference names the volume in messages and for Discard.
func (u *unknownVolume) reference() string { return u.pool.Name + "/" + u.volume.Key() }

func (u *unknownVolume) isRoot() bool { return u.volume.Kind == storage.KindContainer }

// instanceID returns the ID of a root volume's instance. That of a first root volume is its own.
func (u *unknownVolume) instanceID() string {
	if u.record != nil {
		return u.record.ID
	}
	return u.volume.ID
}

// findUnknown lists the unknown volumes of a pool. A row exists before and after its volume, so a volume that is being
// created or deleted is known to one of the linearizable reads around the listing.
func (s *Service) findUnknown(ctx context.Context, pool storage.Pool) ([]*unknownVolume, error) {
	ctx, cancel := context.WithTimeout(ctx, stepTimeout)
	defer cancel()
	before, err := s.read(ctx)
	if err != nil {
		return nil, err
	}
	volumes, err := s.cfg.Storage.Volumes(ctx, pool)
	if err != nil {
		return nil, err
	}
	replicas, err := s.cfg.Storage.LatestCheckpoints(ctx, pool, state.ReplicaChainPrefix)
	if err != nil {
		return nil, err
	}
	volumes = append(volumes, replicas...)
	present := collect.Set(collect.Map(volumes, storage.Volume.Key))
	volumes = withoutKnown(before, s.cfg.Store.ID(), pool.Name, volumes)
	if len(volumes) == 0 {
		return nil, nil
	}
	after, err := s.read(ctx)
	if err != nil {
		return nil, err
	}
	volumes = withoutKnown(after, s.cfg.Store.ID(), pool.Name, volumes)
	keys := collect.Map(volumes, storage.Volume.Key)
	records, err := s.cfg.Storage.ReadRecords(ctx, pool, keys)
	if err != nil {
		return nil, err
	}
	unknown := make([]*unknownVolume, len(volumes))
	for n, v := range volumes {
		u := &unknownVolume{pool: pool, volume: v}
		u.record, u.unreadable = decodeRecord(keys[n], records[keys[n]])
		if i, ok := before.Instance(u.instanceID()); ok {
			u.rowRootMissing = before.RootPoolOf(i) == pool.Name && !present[rootKey(i.Root())]
		}
		unknown[n] = u
	}
	return unknown, nil
}

// withoutKnown removes the volumes that a member's rows refer to. While the member has yet to apply a change of a custom
// volume, that may have any name on the disk, so all custom volumes of its pool count as known.
func withoutKnown(view *state.View, member, pool string, volumes []storage.Volume) []storage.Volume {
	known, changing := map[string]bool{}, false
	for _, i := range view.InstancesOn(member) {
		if _, devices := view.Expand(i); state.RootPool(devices) == pool {
			known[rootKey(i.Root())], known[rootKey(i.Operation().Volume)] = true, true
		}
	}
	for _, e := range view.Entities(state.EntityVolume) {
		if part, here := e.Members[member]; here && e.Pool == pool && !part.NotCreated {
			known[customKey(e)] = true
			if part.NoData {
				known[customKey(&state.Entity{Project: e.Project, Name: e.RefillName()})] = true
			}
			if spare := e.Replacement.Spare; spare != "" {
				known[customKey(&state.Entity{Project: e.Project, Name: spare})] = true
			}
			changing = changing || part.Revision != e.Revision
		}
	}
	addMoving(known, view, member, pool)
	addReplicas(known, view, member, pool)
	chains := knownChains(view, member, pool)
	return slices.DeleteFunc(volumes, func(v storage.Volume) bool {
		return known[v.Key()] || chains[v.Chain()] || changing && v.Kind == storage.KindCustom || v.Kind == storage.KindSnapshot && hasSnapshotRow(view, member, v.ID)
	})
}

// addMoving adds the keys of the volumes in a member's pool that a move may write, or has yet to delete.
func addMoving(known map[string]bool, view *state.View, member, pool string) {
	for _, m := range view.Moves() {
		for _, v := range m.Volumes {
			for n, place := range []state.VolumePlace{v.From, v.To} {
				if member != []string{m.Source, m.Target}[n] || place.Pool != pool || !m.Awaits(member) {
					continue
				}
				known[placeKey(place)] = true
				for _, id := range v.Snapshots {
					known[storage.SnapshotVolume(id).Key()] = true
				}
			}
		}
	}
}

// unknownContainers lists the running containers that have no row, except those with one of the given volumes.
func (s *Service) unknownContainers(ctx context.Context, except []*unknownVolume) ([]string, error) {
	before, err := s.read(ctx)
	if err != nil {
		return nil, err
	}
	hasVolume := collect.Set(collect.Map(except, (*unknownVolume).instanceID))
	ids, err := s.cfg.Containers.Running(func(id string) bool {
		_, had := before.Instance(id)
		return !had && !hasVolume[id]
	})
	if err != nil {
		return nil, err
	}
	after := s.cfg.Store.Local() // it has the row of any container that this daemon has started
	return slices.DeleteFunc(ids, func(id string) bool {
		_, has := after.Instance(id)
		return has
	}), nil
}
