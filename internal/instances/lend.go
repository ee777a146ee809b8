package instances

import (
	"context"
	"sync"
	"time"

	"incusd/api"
	"incusd/internal/keyedmutex"
	"incusd/internal/state"
	"incusd/internal/storage"
)

// freezeTime bounds how long a container may take to stand still.
const freezeTime = 30 * time.Second

// lending is about instances that are being copied. Several copies may be made of one at the same time, and no other
// action.
type lending struct {
	// turns are those of who lends or holds an instance, or lets it go. That may take long, and others do not wait for it.
	locks keyedmutex.Mutex
	mu    sync.Mutex
	to    map[string]*borrowed // by the instance's ID
}

func (l *lending) of(id string) *borrowed {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.to[id]
}

func (l *lending) begin(id string, b *borrowed) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.to == nil {
		l.to = map[string]*borrowed{}
	}
	l.to[id] = b
}

func (l *lending) end(id string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	delete(l.to, id)
}

// borrowed counts the copies that are being made of an instance, and those for which it has to stand still.
type borrowed struct {
	copies, holds int
	end           func()
}

// A loan is the right to read the files of an instance.
type loan struct {
	s     *Service
	id    string
	holds bool
	once  sync.Once
}

// lend keeps other actions than copies off an instance until the loan has ended.
func (s *Service) lend(id string) (*loan, error) {
	defer s.lending.locks.Lock(id)()
	b := s.lending.of(id)
	if b == nil {
		end, err := s.begin(id, "copy")
		if err != nil {
			return nil, err
		}
		b = &borrowed{end: end}
		s.lending.begin(id, b)
	}
	b.copies++
	return &loan{s: s, id: id}, nil
}

// settle sees to it that the files can be copied, and reports whether they cannot change meanwhile. A container that runs
// is frozen where the pool needs that, unless the copy may be inconsistent.
func (l *loan) settle(ctx context.Context, i *state.Instance, pool storage.Pool, inconsistent bool) (still bool, err error) {
	now, err := l.s.cfg.Runtime.State(nameOf(i))
	if err != nil || now.Status == api.Stopped || now.Status == api.Frozen || l.s.cfg.Roots.Instant(pool) {
		return true, err
	}
	if inconsistent {
		return false, nil
	}
	if err := l.hold(ctx); err != nil {
		return false, err
	}
	return true, l.s.reach(PointHeld)
}

func (l *loan) hold(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, freezeTime)
	defer cancel()
	defer l.s.lending.locks.Lock(l.id)()
	if err := l.s.cfg.Runtime.Hold(ctx, l.id); err != nil {
		return err
	}
	l.holds = true
	l.s.lending.of(l.id).holds++
	return nil
}

// end gives the instance back. The last one for which it stood still lets it go on. It may be called again.
func (l *loan) end() {
	l.once.Do(func() {
		s := l.s
		defer s.lending.locks.Lock(l.id)()
		b := s.lending.of(l.id)
		if l.holds {
			b.holds--
		}
		if l.holds && b.holds == 0 {
			if err := s.cfg.Runtime.Release(l.id); err != nil {
				s.cfg.Log.Warn("a container still stands still after it was copied; it is tried again", "instance", l.id, "err", err)
			}
		}
		if b.copies--; b.copies == 0 {
			s.lending.end(l.id)
			b.end()
			s.Look() // it may have ended meanwhile, or still stand still
		}
	})
}

// releaseLeft lets a container go on that stands still for a copy which was cut off.
func (s *Service) releaseLeft(id string) error {
	defer s.lending.locks.Lock(id)()
	if s.lending.of(id) != nil {
		return nil
	}
	return s.cfg.Runtime.Release(id)
}
