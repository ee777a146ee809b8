package replication

import (
	"maps"
	"sync"
	"time"

	"incusd/internal/base/collect"
)

const (
	// refusalMemory is how long a member that was not ready for an instance is not asked again.
	refusalMemory = time.Minute
	// maxPenalty bounds that time for a member that has repeatedly lost a replica.
	maxPenalty = 24 * time.Hour
)

// A candidate is a member as the possible holder of an instance's replica.
type candidate struct{ instance, member string }

// refusals has the candidates that do not count as ready for now. The zero value is empty.
type refusals struct {
	mu     sync.Mutex
	all    map[candidate]refusal
	pruned time.Time
}

type refusal struct {
	until time.Time
	// penalty is the duration of the last call of penalize.
	penalty time.Duration
}

func (r *refusals) has(c candidate) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return time.Now().Before(r.all[c].until)
}

// add records a candidate that has named an obstacle, or has not answered.
func (r *refusals) add(c candidate) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.set(c, refusal{until: time.Now().Add(refusalMemory), penalty: r.all[c].penalty})
}

// penalize records a holder that is replaced for an obstacle. The replica itself may be the cause, as when it fills the pool, and
// would then pass back and forth. Each repetition therefore lasts four times as long.
func (r *refusals) penalize(c candidate) {
	r.mu.Lock()
	defer r.mu.Unlock()
	penalty := min(max(4*r.all[c].penalty, refusalMemory), maxPenalty)
	r.set(c, refusal{until: time.Now().Add(penalty), penalty: penalty})
}

// set stores a refusal, and drops old ones. The caller holds r.mu.
func (r *refusals) set(c candidate, next refusal) {
	if time.Since(r.pruned) > time.Hour {
		r.pruned = time.Now()
		maps.DeleteFunc(r.all, func(_ candidate, old refusal) bool { return time.Since(old.until) > maxPenalty })
	}
	collect.Put(&r.all, c, next)
}
