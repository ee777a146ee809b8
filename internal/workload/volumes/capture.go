package volumes

import (
	"context"

	"incusd/internal/base/lock"
	"incusd/internal/host/storage"
	"incusd/internal/state"
)

// Capture fixes the content of a volume of this member until release is called; see storage.Manager.Capture. The volume is not
// locked meanwhile. Its containers are frozen only if its pool cannot snapshot it atomically.
func (s *Service) Capture(ctx context.Context, id string) (c storage.Captured, row *state.Entity, release func(), err error) {
	h, err := s.Open(ctx, id, "backup")
	if err != nil {
		return c, nil, nil, err
	}
	defer h.Close()
	c, release, err = h.Capture(ctx)
	return c, h.Row, release, err
}

// Capture is Service.Capture for a volume that is open.
func (h *Handle) Capture(ctx context.Context) (c storage.Captured, release func(), err error) {
	captured, release, err := h.service.cfg.Storage.Capture(ctx, []storage.CaptureSource{h.source()}, h.freeze)
	if err != nil {
		return c, nil, err
	}
	return captured[0], release, nil
}

// ExcludeWriters reports whether no container has the volume mounted. If so, starts and file sessions wait until admit is called,
// which may be done more than once.
func (h *Handle) ExcludeWriters(ctx context.Context) (admit func(), isIdle bool) {
	cfg := &h.service.cfg
	admit, err := cfg.Locks.Lock(ctx, h.Row.ID, lock.Request{Mode: lock.Quiesce, Purpose: h.purpose})
	if err != nil {
		return nil, false
	}
	if users, err := cfg.Instances.VolumeUsers(cfg.Store.Local().View, h.Row); err != nil || len(users) > 0 {
		admit()
		return nil, false
	}
	return admit, true
}

func (h *Handle) source() storage.CaptureSource {
	return storage.CaptureSource{Pool: h.Pool, Volume: h.Volume}
}

// freeze is the storage.Freezer of the volume. It freezes the volume's containers, and keeps out all other writers.
func (h *Handle) freeze(ctx context.Context) (thaw func(), err error) {
	return h.service.cfg.Instances.QuiesceVolume(ctx, h.Row, h.purpose)
}
