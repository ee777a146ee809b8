package replication

import (
	"context"

	"incusd/internal/state"
	"incusd/internal/storage"
)

func (s *Service) outgoing(view *state.View, call RoundCall) (storage.Outgoing, error) {
	out, atomic := storage.Outgoing{Checkpoint: true}, len(call.Content.Volumes) == 1
	for _, v := range call.Content.Volumes {
		p, _ := view.SnapshotParent(v.Parent)
		source := storage.Source{Name: p.Name, Chain: state.ReplicaChain(call.Instance, v.Parent)}
		var err error
		if p.Volume != nil {
			source.Pool, source.Volume, err = s.cfg.Volumes.LocalVolume(p.Volume)
		} else {
			source.Volume, _ = volumeOf(view, v.Parent)
			source.Pool, err = s.cfg.Pool(v.Pool)
		}
		if err != nil {
			return out, err
		}
		for _, snap := range view.Snapshots(v.Parent) {
			source.Snapshots = append(source.Snapshots, storage.NamedSnapshot{Name: snap.Name, ID: snap.ID})
		}
		out.Sources = append(out.Sources, source)
		atomic = atomic && !s.cfg.Storage.NeedsFreeze(source.Pool, source.Volume)
	}
	if !atomic {
		out.Freeze = func(ctx context.Context) (func(), error) { return s.cfg.Instances().Quiesce(ctx, call.Instance) }
	}
	return out, nil
}
