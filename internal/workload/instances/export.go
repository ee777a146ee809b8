package instances

import (
	"context"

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
