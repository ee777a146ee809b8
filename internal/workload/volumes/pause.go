package volumes

import (
	"context"

	"incusd/internal/base/lock"
)

// PauseWrites waits for the writes of file sessions to a volume that no container uses, and delays further ones until resume is
// called. It does not prevent a deletion.
func (s *Service) PauseWrites(ctx context.Context, id, purpose string) (resume func(), err error) {
	return s.cfg.Locks.Lock(ctx, id, lock.Request{Mode: lock.Quiesce, Purpose: purpose})
}
