package volumes

import (
	"context"
	"errors"
	"io"

	"incusd/api"
	"incusd/internal/host/storage"
	"incusd/internal/state"
	"incusd/internal/workload/snapshots"
	"incusd/internal/workload/transferconn"
)

// Serve is the sending end of a copy of a volume of this member or, unless snapshot is empty, of its snapshot with that ID. It
// closes conn, and reports errors on it too. progress may be nil.
func (s *Service) Serve(ctx context.Context, conn io.ReadWriteCloser, id, snapshot string, withSnapshots bool, progress func(string)) error {
	h, source, err := s.openSource(ctx, id, snapshot)
	if err != nil {
		storage.Refuse(conn, err)
		return err
	}
	defer h.Close()
	if !withSnapshots {
		source.Snapshots = nil
	}
	return h.send(ctx, conn, source, progress)
}

// openSource opens a volume of this member to copy it with its snapshots or, unless snapshot is empty, that snapshot alone.
func (s *Service) openSource(ctx context.Context, id, snapshot string) (*Handle, storage.Source, error) {
	h, err := s.Open(ctx, id, "copy")
	if err != nil {
		return nil, storage.Source{}, err
	}
	source := storage.Source{Pool: h.Pool, Volume: h.Volume, Name: h.Row.Name}
	if snapshot == "" {
		source.Snapshots = snapshots.Offer(h.View, id)
		return h, source, nil
	}
	snap, err := h.snapshot(snapshot)
	if err != nil {
		h.Close()
		return nil, source, err
	}
	source.Volume, source.Name = h.Volume.Snapshot(snap.ID), source.Name+"/"+snap.Name
	return h, source, nil
}

func (h *Handle) send(ctx context.Context, conn io.ReadWriteCloser, source storage.Source, progress func(string)) error {
	out := storage.Outgoing{Sources: []storage.Source{source}, Progress: progress, Verify: new(storage.Verification)}
	if source.Volume.Kind != storage.KindSnapshot {
		out.Freeze = h.Quiesce
	}
	_, err := h.service.cfg.Storage.Send(ctx, conn, out)
	return err
}

// copyFrom creates a target from a volume of any member. Round.Missing has only snapshots that were deleted meanwhile.
func (s *Service) copyFrom(ctx context.Context, from Source, target storage.Target, progress func(string)) (storage.Round, error) {
	round, err := s.transfer(ctx, from, target, progress)
	if from.Snapshot != nil && from.Volume.Home() == s.cfg.Store.ID() {
		err = s.cfg.Snapshots.Explain(ctx, from.Snapshot, err)
	}
	if err != nil || len(round.Missing) == 0 {
		return round, err
	}
	now, err := s.cfg.Store.Read(ctx)
	if err != nil {
		return round, err
	}
	return round, snapshots.CheckMissing(now.View, round.Missing)
}

func (s *Service) transfer(ctx context.Context, from Source, target storage.Target, progress func(string)) (round storage.Round, err error) {
	var request transferconn.CopyRequest
	if from.Snapshot != nil {
		request.Snapshot = from.Snapshot.ID
	}
	receive := func(ctx context.Context, conn io.ReadWriteCloser) (err error) {
		round, err = s.cfg.Storage.Receive(ctx, conn, storage.Incoming{Targets: []storage.Target{target}, Progress: progress})
		return err
	}
	if from.Volume.Home() != s.cfg.Store.ID() {
		err = s.pull(ctx, from.Volume, request, receive)
		return round, err
	}
	h, source, err := s.openSource(ctx, from.Volume.ID, request.Snapshot)
	if err != nil {
		return round, err
	}
	defer h.Close()
	// A clone has the file system of its source.
	if h.Pool.Name == target.Pool.Name && h.Volume.Config["block.filesystem"] == target.Volume.Config["block.filesystem"] {
		return h.clone(ctx, source.Volume, target)
	}
	err = transferconn.Local(ctx, func(ctx context.Context, conn io.ReadWriteCloser) error { return h.send(ctx, conn, source, nil) }, receive)
	return round, err
}

// pull receives from the member that has a volume.
func (s *Service) pull(ctx context.Context, volume *state.Entity, request transferconn.CopyRequest, receive transferconn.End) error {
	view, err := s.cfg.Store.Read(ctx)
	if err != nil {
		return err
	}
	home, ok := view.Member(volume.Home())
	if !ok || home.Offline {
		return errOffline(view.View, volume)
	}
	conn, err := transferconn.Dial(ctx, s.cfg.Peer(home), home, transferconn.VolumePath+volume.ID, request)
	if err != nil {
		return err
	}
	return receive(ctx, conn)
}

// clone copies the volume or one of its snapshots within the pool. The volume comes last, which completes the copy.
func (h *Handle) clone(ctx context.Context, from storage.Volume, target storage.Target) (round storage.Round, err error) {
	pools := h.service.cfg.Storage
	for original, id := range target.Snapshots {
		if err := pools.CloneVolume(ctx, h.Pool, h.Volume.Snapshot(original), target.Volume.Snapshot(id)); errors.Is(err, api.NotFound) {
			round.Missing = append(round.Missing, original)
		} else if err != nil {
			return round, err
		}
	}
	if from.Kind != storage.KindSnapshot {
		return round, pools.CopyVolume(ctx, h.source(), target.Volume, h.freeze)
	}
	return round, pools.CloneVolume(ctx, h.Pool, from, target.Volume)
}

func errOffline(view *state.View, volume *state.Entity) error {
	return api.Errorf(api.MemberOffline, "Cluster member %q is offline and holds the storage volume %q", view.MemberName(volume.Home()), volume.Name)
}
