package volumes

import (
	"context"
	"io"

	"incusd/api"
	"incusd/internal/migration"
	"incusd/internal/state"
	"incusd/internal/storage"
)

// A transfer copies a volume of any member, or its snapshots, into a pool of this member.
type transfer struct {
	*Service
	source   *state.Entity
	pool     storage.Pool
	progress func(string)
}

// copy creates to from a snapshot of the source or, if that is nil, from the source itself.
func (t transfer) copy(ctx context.Context, snap *state.Snapshot, to storage.Volume) error {
	name, snapshotID := t.source.Name, ""
	if snap != nil {
		name, snapshotID = name+"/"+snap.Name, snap.ID
	}
	receive := func(ctx context.Context, stream io.Reader) error {
		return t.cfg.Storage.ReceiveVolume(ctx, t.pool, to, migration.ProgressReader(stream, name, t.progress))
	}
	if t.source.Home() != t.cfg.Store.ID() {
		view, err := t.cfg.Store.Read(ctx)
		if err != nil {
			return err
		}
		home, ok := view.Member(t.source.Home())
		if !ok || home.Offline {
			return errOffline(view.View, t.source)
		}
		return migration.PullVolume(ctx, t.cfg.Peer(home), home, t.source.ID, snapshotID, receive)
	}
	return t.read(ctx, t.source.ID, snapshotID, func(pool storage.Pool, from storage.Volume, _ func()) error {
		// A clone has the file system of its source.
		if pool.Name == t.pool.Name && from.Config["block.filesystem"] == to.Config["block.filesystem"] {
			return t.cfg.Storage.CloneVolume(ctx, pool, from, to)
		}
		return migration.Pipe(ctx, func(ctx context.Context, stream io.Writer) error {
			return t.cfg.Storage.SendVolume(ctx, pool, from, stream, nil)
		}, receive)
	})
}

func errOffline(view *state.View, volume *state.Entity) error {
	return api.Errorf(api.MemberOffline, "Cluster member %q is offline and holds the storage volume %q", view.MemberName(volume.Home()), volume.Name)
}

// Send streams a volume of this member, or its snapshot unless snapshotID is empty, to the member that copies it.
func (s *Service) Send(ctx context.Context, id, snapshotID string, to io.Writer) error {
	return s.read(ctx, id, snapshotID, func(pool storage.Pool, from storage.Volume, release func()) error {
		return s.cfg.Storage.SendVolume(ctx, pool, from, migration.TimeoutWriter(to, release), nil)
	})
}

// read calls use with a volume or snapshot that does not change meanwhile. release resumes the volume's writers early.
func (s *Service) read(ctx context.Context, id, snapshotID string, use func(pool storage.Pool, from storage.Volume, release func()) error) error {
	h, err := s.Open(ctx, id, "copy")
	if err != nil {
		return err
	}
	defer h.Close()
	if snapshotID != "" {
		snap, err := h.snapshot(snapshotID)
		if err != nil {
			return err
		}
		return s.cfg.Snapshots.Explain(ctx, snap, use(h.Pool, h.Volume.Snapshot(snap.ID), func() {}))
	}
	release, err := h.Quiesce(ctx)
	if err != nil {
		return err
	}
	defer release()
	return use(h.Pool, h.Volume, release)
}
