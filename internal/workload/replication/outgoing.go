package replication

import (
	"context"
	"errors"
	"io"
	"time"

	"incusd/internal/host/storage"
	"incusd/internal/state"
	"incusd/internal/workload/snapshots"
)

func (s *Service) outgoing(view *state.View, call RoundCall) (storage.Outgoing, error) {
	out, atomic := storage.Outgoing{Checkpoint: true, Preemptible: true}, len(call.Content.Volumes) == 1
	for _, v := range call.Content.Volumes {
		p, _ := view.Subject(v.Parent)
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
		source.Snapshots = snapshots.Offer(view, v.Parent)
		out.Sources = append(out.Sources, source)
		atomic = atomic && !s.cfg.Storage.NeedsFreeze(source.Pool, source.Volume)
	}
	if !atomic {
		out.Freeze = func(ctx context.Context) (func(), error) { return s.instances.Quiesce(ctx, call.Instance) }
	}
	return out, nil
}

// PointFrozen is a failpoint on the owner: the container is frozen for a round.
const PointFrozen = "replica.frozen"

// transfer sends a round, and reports for how long that has frozen the container.
func (s *Service) transfer(ctx context.Context, conn io.ReadWriteCloser, id string, out storage.Outgoing) (storage.Round, error) {
	var frozen time.Duration
	if freeze := out.Freeze; freeze != nil {
		out.Freeze = func(ctx context.Context) (func(), error) {
			thaw, err := freeze(ctx)
			if err != nil {
				return nil, err
			}
			begun := time.Now()
			if err := s.cfg.Failpoint.At(PointFrozen); err != nil {
				thaw()
				return nil, err
			}
			return func() {
				frozen = time.Since(begun)
				thaw()
			}, nil
		}
	}
	round, err := s.cfg.Storage.Send(ctx, conn, out)
	if errors.Is(err, storage.ErrPreempted) {
		return round, errInterrupted
	}
	if out.Verify == nil && (err == nil || frozen > longFreeze) { // a verification reads more than the other rounds
		s.reportFreeze(ctx, id, round, frozen)
	}
	return round, err
}
