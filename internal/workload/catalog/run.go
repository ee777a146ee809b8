package catalog

import (
	"context"
	"time"

	"incusd/internal/wait"
)

const (
	// surveyInterval is how often the pools are listed.
	surveyInterval = time.Minute
	// retryInterval is the longest delay before a failure is retried, and how often reported data are looked at again.
	retryInterval = 10 * time.Second
	// flushTimeout bounds the last write when the daemon stops.
	flushTimeout = 5 * time.Second
)

// Run keeps the records and the warnings about unknown data up to date until ctx ends, and then writes the records that are
// still due.
func (s *Service) Run(ctx context.Context) {
	var w *writer // nil until the replica has caught up, because a stale row must not replace a newer record
	var surveyDue time.Time
	backoff := time.Duration(0)
	for ctx.Err() == nil {
		if member := s.cfg.Store.ID(); w == nil || w.member != member {
			w, surveyDue = nil, time.Time{}
			if s.cfg.Store.Local() != nil {
				if _, err := s.read(ctx); err == nil {
					w = newWriter(s, member)
				}
			}
		}
		var changed <-chan struct{}
		var pause time.Duration
		delay, ok := retryInterval, false
		if view := s.cfg.Store.Local(); w != nil && view != nil {
			changed = view.WatchEntities()
			begun := time.Now()
			newPool := w.plan(view.View)
			pause = min(9*time.Since(begun), time.Second) // a burst of changes takes a tenth of a CPU
			due := newPool || !time.Now().Before(surveyDue)
			ok = w.flush(ctx, due)
			if due || ok && backoff > 0 { // a pool may have come back
				surveyDue = time.Now().Add(surveyInterval)
				if clean := s.reportUnknown(ctx); !clean {
					surveyDue = time.Now().Add(retryInterval)
				}
			}
			if w.takeOrphaned() {
				surveyDue = time.Now()
			}
			delay = time.Until(surveyDue)
		}
		if ok {
			backoff = 0
		} else { // at first, the pools are probably just being mounted
			backoff = min(2*backoff+100*time.Millisecond, retryInterval)
			delay = min(delay, backoff)
		}
		select {
		case <-changed:
		case <-s.wake:
			surveyDue = time.Time{}
		case <-time.After(delay):
		case <-ctx.Done():
		}
		wait.Sleep(ctx, pause)
	}
	if view := s.cfg.Store.Local(); w != nil && view != nil && w.member == s.cfg.Store.ID() {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), flushTimeout)
		defer cancel()
		w.plan(view.View)
		w.flush(ctx, false)
	}
}
