package placement

import (
	"context"
	"errors"
	"time"

	"incusd/internal/base/collect"
	"incusd/internal/peer"
	"incusd/internal/state"
)

const (
	// freshFor is how long a measurement is reused, which limits the calls during a burst of launches.
	freshFor = 2 * time.Second
	// usableFor is how long it stands in for one that is late.
	usableFor = time.Minute
	// measureTimeout limits a measurement, which continues after a decision has stopped waiting for it.
	measureTimeout = 5 * time.Second
)

// A measurement is a member's answer. Its Capacity is unknown if the member is late, or too old to have the route.
type measurement struct {
	Capacity
	unreachable bool
}

// A cacheEntry has the last measurement of a member. It is guarded by Service.mu.
type cacheEntry struct {
	last measurement
	at   time.Time
	// pending is closed when the measurement in progress ends; nil if there is none.
	pending chan struct{}
}

// Capacity measures this member. It leaves out what it cannot measure.
func (s *Service) Capacity(ctx context.Context) Capacity {
	c := Capacity{Pools: map[string]Space{}}
	if memory, err := s.cfg.Memory(); err == nil {
		c.Memory = Space{Total: int64(memory.Total), Free: int64(memory.Total) - int64(memory.Used)}
	}
	for _, row := range s.cfg.Store.Local().Entities(state.EntityPool) {
		if pool, err := s.cfg.PoolResources(ctx, row.Name); err == nil {
			c.Pools[row.Name] = Space{Total: int64(pool.Space.Total), Free: int64(pool.Space.Total) - int64(pool.Space.Used)}
		}
	}
	return c
}

// Obstacle returns why this member could not run one of the instances; "" if it could run each.
func (s *Service) Obstacle(instances []*state.Instance) string {
	for _, i := range instances {
		if err := s.cfg.CheckRunnable(s.cfg.Store.Local().View, i); err != nil {
			return err.Error()
		}
	}
	return ""
}

// capacityOf returns a recent measurement of a member. It waits for a new one no longer than timeout.
func (s *Service) capacityOf(ctx context.Context, m *state.Member, timeout time.Duration) measurement {
	s.mu.Lock()
	e := collect.Entry(&s.cache, m.ID)
	if e.pending == nil && (time.Since(e.at) >= freshFor || e.last.unreachable) && s.ctx.Err() == nil {
		e.pending = make(chan struct{})
		s.measuring.Go(func() { s.refresh(m, e) })
	}
	pending := e.pending
	s.mu.Unlock()
	if pending != nil {
		ctx, cancel := context.WithTimeout(ctx, timeout)
		defer cancel()
		select {
		case <-pending:
		case <-ctx.Done():
		}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if time.Since(e.at) >= usableFor {
		return measurement{}
	}
	return e.last
}

func (s *Service) refresh(m *state.Member, e *cacheEntry) {
	ctx, cancel := context.WithTimeout(s.ctx, measureTimeout)
	defer cancel()
	var result measurement
	if m.ID == s.cfg.Store.ID() {
		result.Capacity = s.Capacity(ctx)
	} else {
		capacity, err := CapacityEndpoint.Call(ctx, s.cfg.Peer, m, peer.None{})
		result.Capacity = capacity
		result.unreachable = errors.As(err, new(*peer.ConnectionError))
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	close(e.pending)
	e.last, e.at, e.pending = result, time.Now(), nil
}
