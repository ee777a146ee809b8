package controller

import (
	"context"
	"log/slog"
	"time"

	"incusd/internal/base/wait"
	"incusd/internal/raftstore"
)

// A Loop says when a reconciliation is repeated. All fields are optional.
type Loop struct {
	// Watch selects the tables whose changes start a pass.
	Watch Watch
	// Wake starts a pass when it yields a value. Usually it is a Signal.
	Wake <-chan struct{}
	// Interval is the longest time from the end of one pass to the next; 0 means no limit. It is coalesced with other timers.
	Interval time.Duration
	// Retry replaces Interval after a failed pass. It doubles with each further failure, up to MaxRetry; without
	// MaxRetry it is constant. A change or a wake-up starts the next pass earlier.
	Retry, MaxRetry time.Duration
	// Failure is the log message for a failed pass. An error is logged once, until a pass succeeds or fails differently.
	// Without Failure, errors are not logged.
	Failure string
	// Level is the level of Failure; nil means slog.LevelWarn.
	Level slog.Leveler
}

// A Pass is one run of a Loop's function. Its methods must be called before that function returns, on its goroutine.
type Pass struct {
	// View is the local view at the start of the pass; nil if the Loop has no Watch. The next pass follows any later
	// change, even one that happens while this pass runs.
	View *raftstore.View
	// Woken says that Loop.Wake has started this pass.
	Woken bool

	due   time.Time // zero if only a change or a wake-up starts the next pass
	pause time.Duration
}

// RepeatAt starts the next pass at a time, unless something else starts it earlier.
func (p *Pass) RepeatAt(at time.Time) {
	if p.due.IsZero() || at.Before(p.due) {
		p.due = at
	}
}

// RepeatIn is RepeatAt for a delay from now.
func (p *Pass) RepeatIn(delay time.Duration) { p.RepeatAt(time.Now().Add(delay)) }

// RepeatNextMinute is RepeatAt for the start of the next minute of a wall clock that shows now, as schedules need it.
func (p *Pass) RepeatNextMinute(now time.Time) {
	p.RepeatIn(now.Truncate(time.Minute).Add(time.Minute).Sub(now))
}

// ScheduleBackoff limits the delay before a failed run of a schedule is repeated to between a minute and an hour. Such a run may
// freeze a container and fill a pool.
func ScheduleBackoff(delay time.Duration) time.Duration {
	return min(max(delay, time.Minute), time.Hour)
}

// A ScheduleRetry says when a failed run of a schedule is repeated. The zero value stands for a run that has not failed.
type ScheduleRetry struct {
	At      time.Time
	backoff time.Duration
}

// Next returns the retry after a further failure, with twice the previous delay.
func (r ScheduleRetry) Next() ScheduleRetry {
	backoff := ScheduleBackoff(2 * r.backoff)
	return ScheduleRetry{At: time.Now().Add(backoff), backoff: backoff}
}

// IsDue reports whether a time has come. If it has not, the loop is repeated then.
func (p *Pass) IsDue(at time.Time) bool {
	if time.Now().Before(at) {
		p.RepeatAt(at)
		return false
	}
	return true
}

// Pause sets the least time from the end of this pass to the next, so that a burst of changes costs one pass.
func (p *Pass) Pause(d time.Duration) { p.pause = d }

// Throttle sets a pause of up to a second, so that computation that has taken work uses a tenth of a CPU at most.
func (p *Pass) Throttle(work time.Duration) { p.Pause(min(9*work, time.Second)) }

// Run calls reconcile at once, and then whenever l says so, until ctx ends. The calls never overlap.
func (l Loop) Run(ctx context.Context, env Env, reconcile func(context.Context, *Pass) error) {
	var lastError LastError
	var retry time.Duration // 0 unless the last pass has failed
	woken := false
	for ctx.Err() == nil {
		pass := &Pass{Woken: woken}
		var changed <-chan struct{}
		if l.Watch != nil {
			pass.View = env.Store.Local()
			changed = l.Watch(pass.View.View)
		}
		err := reconcile(ctx, pass)
		if ctx.Err() != nil {
			return
		}
		if lastError.IsNew(err) && l.Failure != "" {
			env.Log.Log(ctx, l.level(), l.Failure, "err", err)
		}
		if err == nil {
			retry = 0
		} else {
			retry = max(l.Retry, min(2*retry, l.MaxRetry))
		}
		switch {
		case retry > 0:
			pass.RepeatIn(retry)
		case l.Interval > 0:
			pass.RepeatAt(wait.Coalesce(time.Now(), l.Interval))
		}
		woken = l.awaitNext(ctx, pass, changed)
	}
}

func (l Loop) level() slog.Level {
	if l.Level == nil {
		return slog.LevelWarn
	}
	return l.Level.Level()
}

// awaitNext blocks until the pass after last is due or ctx ends. It reports whether it has consumed a wake-up.
func (l Loop) awaitNext(ctx context.Context, last *Pass, changed <-chan struct{}) (woken bool) {
	if last.pause > 0 {
		wait.Sleep(ctx, last.pause)
	}
	var due <-chan time.Time
	if !last.due.IsZero() {
		due = time.After(time.Until(last.due))
	}
	select {
	case <-l.Wake:
		return true
	case <-changed:
	case <-due:
	case <-ctx.Done():
	}
	return false
}

// A Period schedules work that is repeated regularly however often changes start a pass, such as a repair.
type Period struct {
	Length time.Duration
	end    time.Time
}

// Begin starts a new period unless one is running, and reports whether it has. The first call does.
func (p *Period) Begin() bool {
	if time.Now().Before(p.end) {
		return false
	}
	p.end = time.Now().Add(p.Length)
	return true
}

// End returns when the current period ends.
func (p *Period) End() time.Time { return p.end }

// A LastError remembers the result of a repeated action, so that a lasting failure is logged once. The zero value stands
// for a success.
type LastError struct{ text string }

// IsNew records err, which may be nil, and reports whether it is a failure that differs from the previous result.
func (l *LastError) IsNew(err error) bool {
	previous := l.text
	l.text = ""
	if err != nil {
		l.text = err.Error()
	}
	return err != nil && l.text != previous
}
