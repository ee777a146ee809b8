package entities

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"incusd/internal/base/collect"
	"incusd/internal/base/lock"
	"incusd/internal/base/wait"
	"incusd/internal/host/storage"
)

const (
	// confirmDelay is the time between a failed probe and the one that confirms it.
	confirmDelay = time.Second
	// minRecovery is how long a failed pool must pass its probes before it counts as healthy. The time doubles up to maxRecovery
	// whenever the pool fails again within relapseWindow, so that the status of an unreliable disk does not flap.
	minRecovery, maxRecovery = 10 * time.Second, 10 * time.Minute
	relapseWindow            = time.Hour
	// degradedAfter is how long a pool must be full or slow before that is a problem.
	degradedAfter = 30 * time.Second
)

// A probeHistory condenses the probes of one pool. Its methods are pure.
type probeHistory struct {
	last storage.Health
	// failure is the confirmed failure. It is nil before that, and again after the recovery.
	failure error
	// suspected is true if a probe has failed, and none has passed since.
	suspected bool
	// passing and degraded are when the current series of passed probes, or of full or slow ones, began. They may be zero.
	passing, degraded time.Time
	// recovery is how long the probes must pass, and recovered is when they last had.
	recovery  time.Duration
	recovered time.Time
}

// add records the result of a probe of the pool of that name.
func (h *probeHistory) add(pool string, result storage.Health, now time.Time) {
	h.last = result
	if result.Condition == storage.Healthy || result.Condition == storage.Missing {
		h.degraded = time.Time{}
	} else if h.degraded.IsZero() {
		h.degraded = now
	}
	switch result.Condition {
	case storage.Healthy, storage.Full:
		h.pass(now)
	case storage.Failed:
		h.fail(result.Err(pool), now)
	case storage.Slow: // the result of its write is still to come
	default:
		h.passing = time.Time{}
	}
}

func (h *probeHistory) pass(now time.Time) {
	h.suspected = false
	if h.passing.IsZero() {
		h.passing = now
	}
	if h.failure != nil && now.Sub(h.passing) >= h.recovery {
		h.failure, h.recovered = nil, now
	}
}

func (h *probeHistory) fail(cause error, now time.Time) {
	h.passing = time.Time{}
	if h.suspected && h.failure == nil {
		if h.recovered.IsZero() || now.Sub(h.recovered) > relapseWindow {
			h.recovery = 0
		}
		h.failure, h.recovery = cause, min(max(2*h.recovery, minRecovery), maxRecovery)
	}
	h.suspected = true
}

// poolHealth has the probe histories of this host's pools.
type poolHealth struct {
	// probing serializes the probes of a pool, so that one failed write never counts twice.
	probing lock.Mutex
	// failures gets a value when a failure is confirmed.
	failures chan struct{}

	mu    sync.Mutex
	pools map[string]*probeHistory // by ID
}

// history returns a copy of the history of a pool.
func (p *poolHealth) history(id string) probeHistory {
	p.mu.Lock()
	defer p.mu.Unlock()
	if h, ok := p.pools[id]; ok {
		return *h
	}
	return probeHistory{}
}

// failure returns the confirmed failure of a pool. It is nil for any other entity.
func (p *poolHealth) failure(id string) error { return p.history(id).failure }

// hangs reports whether a pool has failed, and its last probe has not finished. Mounting it would hang, too.
func (p *poolHealth) hangs(id string) bool {
	h := p.history(id)
	return h.failure != nil && h.last.Condition == storage.Slow
}

// add records a result, and returns the new history.
func (p *poolHealth) add(pool storage.Pool, result storage.Health) probeHistory {
	p.mu.Lock()
	defer p.mu.Unlock()
	h := collect.Entry(&p.pools, pool.ID)
	known := h.failure != nil
	h.add(pool.Name, result, time.Now())
	if h.failure != nil && !known {
		wait.Notify(p.failures)
	}
	return *h
}

// forgetOthers drops the histories of the pools that no longer exist.
func (p *poolHealth) forgetOthers(pools []storage.Pool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	maps.DeleteFunc(p.pools, func(id string, _ *probeHistory) bool {
		return !slices.ContainsFunc(pools, func(pool storage.Pool) bool { return pool.ID == id })
	})
}

// probe probes a pool, repeats that if it has failed for the first time, and returns the pool's history. It blocks for a few
// seconds at most, whatever the disk does.
func (m *Machine) probe(ctx context.Context, pool storage.Pool) probeHistory {
	unlock, err := m.health.probing.LockContext(ctx, pool.ID)
	if err != nil {
		return m.health.history(pool.ID)
	}
	defer unlock()
	for {
		result := m.cfg.Storage.ProbePool(ctx, pool)
		if ctx.Err() != nil {
			return m.health.history(pool.ID)
		}
		h := m.health.add(pool, result)
		if result.Condition != storage.Failed || h.failure != nil || !wait.Sleep(ctx, confirmDelay) {
			return h
		}
	}
}

// ProbePool probes a pool on this member now. It returns an api.Unavailable with the cause if the pool's disk has failed and the
// pool has not recovered yet. It returns nil in every other case, also for a pool that is full, slow, not mounted or unknown.
// It blocks until ctx ends, and for about ten seconds at most.
func (s *Service) ProbePool(ctx context.Context, name string) error {
	pool, err := s.machine.Pool(s.env.Store.ID(), name)
	if err != nil {
		return nil
	}
	return s.machine.probe(ctx, pool).failure
}

// A DegradedPool is a pool that has not failed, but has been full or slow for a while, or cannot be probed.
type DegradedPool struct {
	ID, Name string
	storage.Health
}

// DegradedPools returns those of this member. It does not block.
func (s *Service) DegradedPools() (degraded []DegradedPool) {
	for _, pool := range s.machine.Pools(s.env.Store.ID()) {
		h := s.machine.health.history(pool.ID)
		if h.failure == nil && !h.suspected && !h.degraded.IsZero() && time.Since(h.degraded) >= degradedAfter {
			degraded = append(degraded, DegradedPool{pool.ID, pool.Name, h.last})
		}
	}
	return degraded
}
