package volumes

import (
	"context"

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
	captured, release, err := s.cfg.Storage.Capture(ctx, []storage.CaptureSource{h.source()}, h.freeze)
	if err != nil {
		return c, nil, nil, err
	}
	return captured[0], h.Row, release, nil
}

func (h *Handle) source() storage.CaptureSource {
	return storage.CaptureSource{Pool: h.Pool, Volume: h.Volume}
}

// freeze is the storage.Freezer of the volume. It freezes the volume's containers, and keeps out all other writers.
func (h *Handle) freeze(ctx context.Context) (thaw func(), err error) {
	return h.service.cfg.Instances.QuiesceVolume(ctx, h.Row, h.purpose)
}
