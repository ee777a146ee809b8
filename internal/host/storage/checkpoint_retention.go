package storage

import (
	"crypto/rand"
	"fmt"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
)

// A Retention lets the rounds of a move share a chain with concurrent rounds of a replication. The checkpoints that the move's
// rounds find or create are exempt from the deletion of earlier rounds until Release is called, because they serve as the bases of
// its transfers and comparisons. Each end has its own Retention. The zero value is ready for use.
type Retention struct{ released atomic.Bool }

// Release lets the next DeleteCheckpoints delete the retained checkpoints.
func (r *Retention) Release() { r.released.Store(true) }

type chainKey struct{ pool, chain string }

type retainedChain struct {
	chainKey
	by *Retention
}

// chainTable coordinates the concurrent rounds of a chain.
type chainTable struct {
	mu       sync.Mutex
	retained map[retainedChain][]checkpoint
	// latest has the highest round number that a sender has used, whose checkpoint may not exist yet.
	latest map[chainKey]uint64
}

// retain adds checkpoints to a Retention, which may be nil.
func (t *chainTable) retain(by *Retention, p Pool, chain string, checkpoints ...checkpoint) {
	if by == nil || chain == "" {
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.retained == nil {
		t.retained = map[retainedChain][]checkpoint{}
	}
	maps.DeleteFunc(t.retained, func(key retainedChain, _ []checkpoint) bool { return key.by.released.Load() })
	key := retainedChain{chainKey{p.Name, chain}, by}
	t.retained[key] = append(t.retained[key], checkpoints...)
}

// release removes the checkpoints of one chain from a Retention.
func (t *chainTable) release(by *Retention, p Pool, chain string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	delete(t.retained, retainedChain{chainKey{p.Name, chain}, by})
}

func (t *chainTable) isRetained(p Pool, chain string, c checkpoint) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	for key, checkpoints := range t.retained {
		if key.chainKey == (chainKey{p.Name, chain}) && !key.by.released.Load() && slices.Contains(checkpoints, c) {
			return true
		}
	}
	return false
}

// nameCheckpoint returns the name of a new checkpoint of the sources. Its number is above latest, and no other round of their
// chains has it: a promotion selects its checkpoints by that number alone.
func (t *chainTable) nameCheckpoint(sources []Source, latest uint64) checkpoint {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.latest == nil {
		t.latest = map[chainKey]uint64{}
	}
	for _, source := range sources {
		latest = max(latest, t.latest[chainKey{source.Pool.Name, source.Chain}])
	}
	for _, source := range sources {
		if source.Chain != "" {
			t.latest[chainKey{source.Pool.Name, source.Chain}] = latest + 1
		}
	}
	return checkpoint(fmt.Sprintf("%d-%.10s", latest+1, rand.Text()))
}

// forget drops the round number of a chain that is being deleted.
func (t *chainTable) forget(p Pool, chain string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	delete(t.latest, chainKey{p.Name, chain})
}

// nameRound names the checkpoint that the round creates.
func (s *sender) nameRound() {
	s.next = s.chains.nameCheckpoint(s.Sources, max(s.latest, s.After))
	for _, source := range s.Sources {
		s.chains.retain(s.Retention, source.Pool, source.Chain, s.next)
	}
}
