package storage

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"incusd/internal/base/wait"
)

const (
	// upkeepTick is the delay after which Maintain notices a new pool or an incomplete deletion.
	upkeepTick = 10 * time.Second
	// upkeepRetry is the time between two attempts to destroy the same deleted volumes.
	upkeepRetry = time.Minute
	// upkeepInterval is the time between two examinations of a pool that has nothing left to destroy.
	upkeepInterval = time.Hour
)

// A ProblemKind classifies a Problem.
type ProblemKind int

const (
	// CleanupFailed means that deleted volumes still take space.
	CleanupFailed ProblemKind = iota
	// UnsafeEncryption means that sending an encrypted volume can corrupt its ZFS snapshots.
	UnsafeEncryption
)

// A Problem is a condition of a usable pool that an administrator should fix.
type Problem struct {
	Kind          ProblemKind
	PoolID        string
	Cause, Remedy string
}

// upkeep has the results of Maintain. The zero value is ready to use.
type upkeep struct {
	mu       sync.Mutex
	due      map[string]time.Time // by pool ID; a missing pool is due at once
	problems map[string][]Problem // by pool ID
}

// schedule makes the next pass examine a pool.
func (u *upkeep) schedule(p Pool) {
	u.mu.Lock()
	defer u.mu.Unlock()
	delete(u.due, p.ID)
}

// begin reports whether a pool is due, and if so postpones it by upkeepInterval.
func (u *upkeep) begin(p Pool) bool {
	u.mu.Lock()
	defer u.mu.Unlock()
	if time.Now().Before(u.due[p.ID]) {
		return false
	}
	if u.due == nil {
		u.due, u.problems = map[string]time.Time{}, map[string][]Problem{}
	}
	u.due[p.ID] = time.Now().Add(upkeepInterval)
	return true
}

// finish records the problems of a pool. retry brings its next examination forward.
func (u *upkeep) finish(p Pool, problems []Problem, retry bool) {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.problems[p.ID] = problems
	if _, postponed := u.due[p.ID]; postponed && retry {
		u.due[p.ID] = time.Now().Add(upkeepRetry)
	}
}

// forgetOthers drops the results of the pools that no longer exist.
func (u *upkeep) forgetOthers(pools []Pool) {
	u.mu.Lock()
	defer u.mu.Unlock()
	for id := range u.problems {
		if !slices.ContainsFunc(pools, func(p Pool) bool { return p.ID == id }) {
			delete(u.problems, id)
			delete(u.due, id)
		}
	}
}

// Problems returns what Maintain has found, ordered by pool ID. It does not block.
func (m *Manager) Problems() (all []Problem) {
	m.upkeep.mu.Lock()
	defer m.upkeep.mu.Unlock()
	for _, id := range slices.Sorted(maps.Keys(m.upkeep.problems)) {
		all = append(all, m.upkeep.problems[id]...)
	}
	return all
}

// Maintain examines the pools that pools returns, until ctx ends. On ZFS it destroys what failed or interrupted deletions and
// rounds have left. On btrfs it distributes the quotas of volumes over their nested subvolumes. It also computes the results
// of EstimateUsage.
func (m *Manager) Maintain(ctx context.Context, pools func() []Pool) {
	var estimating sync.WaitGroup
	defer estimating.Wait()
	estimating.Go(func() { m.runEstimates(ctx) })
	for wait.Sleep(ctx, upkeepTick) {
		m.maintainDue(ctx, pools())
	}
}

func (m *Manager) maintainDue(ctx context.Context, pools []Pool) {
	m.upkeep.forgetOthers(pools)
	for _, p := range pools {
		if d, ok := m.drivers[p.Driver].(maintainer); ok {
			d.Maintain(ctx, m, p)
		}
	}
}
