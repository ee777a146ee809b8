package localstore

import (
	"os"

	"incusd/internal/base/durable"
)

// Reserve keeps size bytes allocated beyond the end of the file, so that small changes succeed on a full disk. A change
// that fails for lack of space nevertheless is repeated after releasing ballast.
func (s *Store) Reserve(size int64, ballast durable.Ballast) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.reserve, s.ballast = size, ballast
	s.replenish()
}

// replenish allocates the reserve if there is space; otherwise the next change tries again. The caller has the lock.
func (s *Store) replenish() {
	if info, err := os.Stat(s.path); err == nil && s.reserve > 0 {
		_, _ = durable.Allocate(s.path, info.Size()+s.reserve)
	}
}
