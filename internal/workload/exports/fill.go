package exports

import (
	"context"
	"path/filepath"

	"incusd/api"
	"incusd/internal/host/storage"
	"incusd/internal/state"
	"incusd/internal/workload/exports/format"
)

// fill creates a volume and its snapshots from the rest of the archive. The caller deletes them if that fails.
func (im *Import) fill(ctx context.Context, pool storage.Pool, v storage.Volume, snaps []state.Snapshot) (err error) {
	if im.reader.Index.Optimized {
		err = im.receiveStreams(ctx, pool, v, snaps)
	}
	for err == nil && im.reader.Remaining() > 0 {
		err = im.unpackNext(ctx, pool, v, snaps)
	}
	if err == nil {
		err = im.reader.Finish()
	}
	return im.reader.Explain(err)
}

func (im *Import) unpackNext(ctx context.Context, pool storage.Pool, v storage.Volume, snaps []state.Snapshot) error {
	r, volumes := im.reader, im.service.cfg.Storage
	s, err := r.Next()
	if err != nil {
		return err
	}
	var limit int64
	if v.EnforceSize {
		limit, _ = api.ParseSize(v.Config["size"])      // the project's limit requires a valid one
		v.EnforceSize = v.Kind == storage.KindContainer // only root disks are refused on a pool without quotas
	}
	if s != r.Index.Current() {
		v = v.Snapshot(snaps[s].ID)
	}
	if !r.Index.IsBlock() {
		return volumes.CreateVolume(ctx, pool, v, func(ctx context.Context, dir string) error { return r.Unpack(ctx, s, dir, limit) })
	}
	size, image, err := r.Image(s, limit)
	if err != nil {
		return err
	}
	return volumes.CreateBlockVolume(ctx, pool, v, size, image)
}

// receiveStreams receives an optimized archive. Its streams have the owners of the exporting host's disk.
func (im *Import) receiveStreams(ctx context.Context, pool storage.Pool, v storage.Volume, snaps []state.Snapshot) error {
	x := im.reader.Index
	var named []storage.NamedSnapshot
	for n, snap := range snaps {
		named = append(named, storage.NamedSnapshot{Name: x.Snapshots[n], ID: snap.ID})
	}
	edits := map[int]storage.Filler{}
	for s := range x.Current() + 1 {
		ids, err := x.IDMap(s)
		if err != nil {
			return err
		}
		if ids == nil {
			continue
		}
		edits[int(s)] = func(ctx context.Context, dir string) error {
			if x.Type == api.InstanceContainer {
				dir = filepath.Join(dir, format.Rootfs)
			}
			return ids.UnshiftDir(ctx, dir)
		}
	}
	return im.service.cfg.Storage.ReceiveNative(ctx, pool, v, named, im.reader.Streams(), edits)
}
