package instances

import (
	"context"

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

// ExcludeWriters reports whether the container is stopped and has no file session. If so, it stays like that until admit is called,
// which includes Release.
func (e *Export) ExcludeWriters(ctx context.Context) (admit func(), isIdle bool) {
	r := e.lock.r
	if status, err := r.status(r.id); err != nil || status != api.Stopped {
		return nil, false
	}
	admitSessions, err := r.sessions.keepOut(ctx, r.id)
	if err != nil {
		return nil, false
	}
	return func() { admitSessions(); e.Release() }, true
}

// Capture captures the root volume, and calls Release if that succeeds; see storage.Manager.Capture.
func (e *Export) Capture(ctx context.Context) (c storage.Captured, release func(), err error) {
	g, err := e.lock.openGroup(ctx, e.View, e.Row, noVolumes, opCopy)
	if err != nil {
		return c, nil, err
	}
	captured, release, err := e.lock.r.cfg.Volumes.Capture(ctx, g.sources, g.freezer())
	g.close()
	if err != nil {
		return c, nil, err
	}
	e.Release()
	return captured[0], release, nil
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
