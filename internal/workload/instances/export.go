package instances

import (
	"context"
	"errors"

	"incusd/api"
	"incusd/internal/host/storage"
	"incusd/internal/state"
)

// An Export is an instance of this member that is being read with its snapshots. Its container is not frozen while
// its files are read, since the client decides how long that takes.
type Export struct {
	View   *state.View
	Row    *state.Instance
	Pool   storage.Pool
	Volume storage.Volume
	// Release admits other operations, once the root volume has been captured. Close also lets the snapshots be deleted, and
	// must be called.
	Release, Close func()

	lock *readLock
}

// Quiesce freezes the container until Release if a consistent snapshot of its root volume needs that.
func (e *Export) Quiesce(ctx context.Context) (release func(), err error) {
	return e.Release, e.lock.quiesce(ctx, e.Pool, e.Volume)
}

// Read calls read with the directory of the root volume as it was at one moment. That is a capture, unless the container is stopped
// and has no file session. Then the volume needs no copy, because the lock prevents a start, and new sessions wait.
func (e *Export) Read(ctx context.Context, read func(path string) error) error {
	g, err := e.lock.openGroup(ctx, e.View, e.Row, noVolumes, opCopy)
	if err != nil {
		return err
	}
	defer g.close()
	volumes, freeze := e.lock.r.cfg.Volumes, g.freezer()
	if freeze == nil {
		if admit, err := g.sources[0].Exclude(ctx); err == nil {
			defer admit()
			return volumes.ReadVolume(ctx, e.Pool, e.Volume, func() { admit(); e.Release() }, read)
		}
	}
	captured, release, err := volumes.Capture(ctx, g.sources, freeze)
	if errors.Is(err, api.DiskFull) {
		return api.AsError(err).WithHint("free space in the pool, or stop the instance, which is then exported without a copy")
	} else if err != nil {
		return err
	}
	defer release()
	e.Release()
	return read(captured[0].Path)
}

// OpenExport takes an instance's read lock, and pins its snapshots. It is linearizable.
func (s *Service) OpenExport(ctx context.Context, id string) (*Export, error) {
	lock, err := s.runners.readLock(ctx, id)
	if err != nil {
		return nil, err
	}
	unpin := s.cfg.Snapshots.Pin(id)
	e := &Export{Release: lock.unlock, Close: func() { unpin(); lock.unlock() }, lock: lock}
	var root rootVolume
	if e.View, e.Row, err = s.findOwned(ctx, id); err == nil {
		err = s.checkReadable(ctx, e.View, e.Row)
	}
	if err == nil {
		root, err = s.rootVolume(e.View, e.Row)
	}
	if err != nil {
		e.Close()
		return nil, err
	}
	e.Pool, e.Volume = root.pool, root.volume
	return e, nil
}
