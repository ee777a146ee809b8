package raftstore

import (
	"maps"
	"slices"
	"sync"
	"time"

	"incusd/internal/base/collect"
)

// splitBrain tracks the authenticated members that were last seen in a diverged ancestry of this cluster. The two
// clusters cannot resolve a split brain by themselves, so the administrator must see it.
type splitBrain struct {
	mu   sync.Mutex
	seen map[string]time.Time // by member ID
}

// splitBrainTTL is how long a member is reported after the last contact. Two clusters that can reach each other have
// contact every few seconds; see tellFenced.
const splitBrainTTL = time.Minute

// observe records how the ancestry of a member relates to that of this one.
func (b *splitBrain) observe(id string, k relation) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if k != ancestryDiverged {
		delete(b.seen, id)
		return
	}
	collect.Put(&b.seen, id, time.Now())
}

// list returns the members that were seen within splitBrainTTL, by ID; nil if there are none.
func (b *splitBrain) list() map[string]bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	maps.DeleteFunc(b.seen, func(_ string, at time.Time) bool { return time.Since(at) > splitBrainTTL })
	if len(b.seen) == 0 {
		return nil
	}
	return collect.Set(slices.Collect(maps.Keys(b.seen)))
}
