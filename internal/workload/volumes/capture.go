package volumes

import (
	"context"
	"errors"

	"incusd/api"
	"incusd/internal/host/storage"
	"incusd/internal/lock"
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
	captured, release, err := s.cfg.Storage.Capture(ctx, []storage.CaptureSource{h.source()}, h.freeze)
	if err != nil {
		return c, nil, nil, err
	}
	return captured[0], h.Row, release, nil
}

// Read calls read with the content of the volume as it was at one moment; see storage.Manager.ReadVolume for path. That is a
// capture, unless no container has the volume mounted. Then the volume needs no copy, because writers and starts wait.
func (h *Handle) Read(ctx context.Context, read func(path string) error) error {
	cfg := &h.service.cfg
	admit, err := cfg.Locks.Lock(ctx, h.Row.ID, lock.Request{Mode: lock.Quiesce, Purpose: h.purpose})
	if err != nil {
		return err
	}
	defer admit()
	users, err := cfg.Instances.VolumeUsers(cfg.Store.Local().View, h.Row)
	if err != nil {
		return err
	}
	if len(users) == 0 {
		return cfg.Storage.ReadVolume(ctx, h.Pool, h.Volume, admit, read)
	}
	admit()
	captured, release, err := cfg.Storage.Capture(ctx, []storage.CaptureSource{h.source()}, h.freeze)
	if errors.Is(err, api.DiskFull) {
		return api.AsError(err).WithHint("free space in the pool, or stop the instances of the volume, which is then exported without a copy")
	} else if err != nil {
		return err
	}
	defer release()
	return read(captured[0].Path)
}

func (h *Handle) source() storage.CaptureSource {
	return storage.CaptureSource{Pool: h.Pool, Volume: h.Volume}
}

// freeze is the storage.Freezer of the volume. It freezes the volume's containers, and keeps out all other writers.
func (h *Handle) freeze(ctx context.Context) (thaw func(), err error) {
	return h.service.cfg.Instances.QuiesceVolume(ctx, h.Row, h.purpose)
}
