package storage

import (
	"context"
	"fmt"
	"maps"
	"strings"
	"sync"
	"time"

	"incusd/internal/base/collect"
	"incusd/internal/base/wait"
	"incusd/internal/shared/bounded"
)

const (
	// An estimate is reused for estimateShare times as long as all estimates together take, and at least for minEstimateAge.
	estimateShare  = 50
	minEstimateAge = 10 * time.Second
	// estimateTimeout bounds the estimate of one volume.
	estimateTimeout = 10 * time.Minute
	// estimateMemory is how long an estimate is kept after the last request.
	estimateMemory     = time.Hour
	maxQueuedEstimates = 1024
)

// VolumeSpace describes a volume in bytes. One without a size limit has the size that it could reach in its pool.
type VolumeSpace struct {
	// Free is Size less the used bytes. Available is the part of Free for which the pool has room.
	Size, Free, Available int64
}

// VolumeSpace measures a volume. If the pool does not account for its volumes, the first call only requests an estimate.
func (m *Manager) VolumeSpace(ctx context.Context, p Pool, v Volume) (space VolumeSpace, known bool) {
	used, limit, err := m.VolumeUsage(ctx, p, v)
	if err != nil {
		return space, false
	}
	if used < 0 {
		used, _ = m.estimates.request(p, v)
	}
	pool, hasPool := m.proberOf(p).space.last()
	if used < 0 || limit == 0 && !hasPool {
		return space, false
	}
	if limit == 0 {
		limit = used + pool.Free
	}
	free := max(limit-used, 0)
	if hasPool && !m.features(p).Preallocates {
		return VolumeSpace{limit, free, min(free, pool.Free)}, true
	}
	return VolumeSpace{limit, free, free}, true
}

// EstimateUsage returns the bytes that a volume has used recently, or -1 if that is unknown. Data that volumes share may count for
// each. It waits for a new estimate until ctx ends, and then returns the previous one.
func (m *Manager) EstimateUsage(ctx context.Context, p Pool, v Volume) int64 {
	used, done := m.estimates.request(p, v)
	select {
	case <-done:
		used, _ = m.estimates.request(p, v)
	case <-ctx.Done():
	}
	return used
}

// EstimateChain is EstimateUsage for the latest checkpoint of a chain.
func (m *Manager) EstimateChain(ctx context.Context, p Pool, chain string) int64 {
	return m.EstimateUsage(ctx, p, SnapshotVolume(checkpointPrefix+chain))
}

// estimates has the usage of the volumes that callers have asked about. An estimate may read every directory of its volume, so
// Maintain computes one at a time.
type estimates struct {
	queue chan *estimate

	mu  sync.Mutex // guards all, and the fields of each estimate
	all map[string]*estimate
}

type estimate struct {
	pool   Pool
	volume Volume
	used   int64
	// took is the duration of the last computation.
	took                time.Duration
	computed, requested time.Time
	// done is open while the estimate is queued or being computed.
	done chan struct{}
}

// request returns the latest estimate of a volume, and queues a new one if that is due. It does not block.
func (s *estimates) request(p Pool, v Volume) (used int64, done <-chan struct{}) {
	s.mu.Lock()
	defer s.mu.Unlock()
	maps.DeleteFunc(s.all, func(_ string, e *estimate) bool { return time.Since(e.requested) > estimateMemory })
	e := collect.Entry(&s.all, volumeLockKey(p, v))
	if e.done == nil {
		e.used, e.done = -1, make(chan struct{})
		close(e.done)
	}
	e.pool, e.volume, e.requested = p, v, time.Now()
	var total time.Duration
	for _, other := range s.all {
		total += other.took
	}
	isDue := time.Since(e.computed) > max(estimateShare*total, minEstimateAge)
	if isDue && wait.IsClosed(e.done) && len(s.queue) < cap(s.queue) {
		e.done = make(chan struct{})
		s.queue <- e
	}
	return e.used, e.done
}

// runEstimates computes the queued estimates until ctx ends.
func (m *Manager) runEstimates(ctx context.Context) {
	s := &m.estimates
	for {
		select {
		case e := <-s.queue:
			s.mu.Lock()
			p, v, begun := e.pool, e.volume, time.Now()
			s.mu.Unlock()
			used := m.computeUsage(ctx, p, v)
			s.mu.Lock()
			e.used, e.took, e.computed = used, time.Since(begun), time.Now()
			close(e.done)
			s.mu.Unlock()
		case <-ctx.Done():
			return
		}
	}
}

// computeUsage returns the bytes of a volume, or -1. It adds up the files if the pool does not know.
func (m *Manager) computeUsage(ctx context.Context, p Pool, v Volume) int64 {
	ctx, cancel := context.WithTimeout(ctx, estimateTimeout)
	defer cancel()
	if chain, ok := strings.CutPrefix(v.ID, checkpointPrefix); ok && v.Kind == KindSnapshot {
		found, _ := m.ReadChain(ctx, p, chain)
		v.ID = found.Latest // VolumeUsage refuses ""
	}
	used, _, err := m.VolumeUsage(ctx, p, v)
	if err != nil {
		return -1
	}
	root := m.features(p).Root
	if root == "" || used >= 0 && v.Kind != KindSnapshot { // a pool counts only the data that a snapshot does not share
		return used
	}
	defer m.background.begin(p.Name, func(error) { cancel() })()
	err = m.usePool(ctx, p, func(driver) error {
		// du fails if a file vanishes, but still prints the sum.
		out, _, _ := bounded.Run(command(ctx, "du", "--summarize", "--block-size=1", v.pathIn(root)))
		_, err := fmt.Sscan(string(out), &used)
		return err
	})
	if err != nil {
		return -1
	}
	return used
}
