package catalog

import (
	"context"
	"errors"
	"time"

	"incusd/internal/controller"
)

const (
	// surveyInterval is how often the pools are listed.
	surveyInterval = time.Minute
	// retryInterval is the longest delay before a failure is retried, and how often reported data are looked at again.
	retryInterval = 10 * time.Second
	// firstRetry is the delay after a first failure. It is short, because the pools are probably just being mounted.
	firstRetry = 100 * time.Millisecond
	// flushTimeout bounds the last write when the daemon stops.
	flushTimeout = 5 * time.Second
)

// Run keeps the records and the warnings about unknown data up to date until ctx ends, and then writes the records that are
// still due.
func (s *Service) Run(ctx context.Context) {
	r := &reconciler{Service: s}
	loop := controller.Loop{Watch: controller.Entities, Wake: s.wake, Retry: firstRetry, MaxRetry: retryInterval}
	loop.Run(ctx, s.cfg.Env, func(ctx context.Context, pass *controller.Pass) error {
		err := r.reconcile(ctx, pass)
		r.failed = err != nil
		return err
	})
	if r.writer != nil && r.writer.member == s.cfg.Store.ID() {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), flushTimeout)
		defer cancel()
		r.writer.plan(s.cfg.Store.Local().View)
		r.writer.flush(ctx, false)
	}
}

// A reconciler has what Run remembers between two passes.
type reconciler struct {
	*Service
	// writer is nil until the local view has caught up, because a stale row must not replace a newer record.
	writer *writer
	// surveyDue is when the pools are next listed.
	surveyDue time.Time
	// failed says that the last pass has failed.
	failed bool
}

func (r *reconciler) reconcile(ctx context.Context, pass *controller.Pass) error {
	if member := r.cfg.Store.ID(); r.writer == nil || r.writer.member != member {
		r.writer = nil
		if _, err := r.read(ctx); err != nil {
			return err
		}
		r.writer = newWriter(r.Service, member)
		r.surveyDue = time.Time{}
	}
	begun := time.Now()
	newPool := r.writer.plan(r.cfg.Store.Local().View) // pass.View may be older than the read
	pass.Throttle(time.Since(begun))

	survey := newPool || pass.Woken || !time.Now().Before(r.surveyDue)
	written := r.writer.flush(ctx, survey)
	if survey || written && r.failed { // a pool may have come back
		r.surveyDue = time.Now().Add(surveyInterval)
		if clean := r.reportUnknown(ctx); !clean {
			r.surveyDue = time.Now().Add(retryInterval)
		}
	}
	if r.writer.takeOrphaned() {
		r.surveyDue = time.Now()
	}
	pass.RepeatAt(r.surveyDue)
	if !written {
		return errors.New("not all records are written") // the writer logs the cause
	}
	return nil
}
