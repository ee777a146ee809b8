package entities

import (
	"context"
	"time"
)

// After a start, a member's database may be stale until it has caught up. Its rows may have been changed or deleted
// since, and this member may have applied that already. It must not recreate them.

// catchUpTimeout bounds the linearizable read. Without a quorum it cannot succeed, and existing resources should start
// soon.
const catchUpTimeout = 3 * time.Second

// needsCurrent reports whether a step requires an up-to-date database. Otherwise the member's own records justify it.
func needsCurrent(s step) bool {
	return s.do != doClear && s.do != doAdopt && (s.do != doStart || s.record.ID == "")
}

// catchUp waits until this member has applied everything committed before now, and reports whether it has. Success is
// cached for this database. After a failure, catchUp retries only after retryInterval.
func (a *Applier) catchUp(ctx context.Context) bool {
	if !a.asked.IsZero() && time.Since(a.asked) < retryInterval {
		return false
	}
	self := a.env.Store.ID()
	if _, err := a.env.ReadWithin(ctx, catchUpTimeout); err != nil {
		a.asked = time.Now()
		return false
	}
	a.current, a.asked = self, time.Time{}
	return true
}

// asRecorded omits the steps that need an up-to-date database. If such a step would change an existing resource, the
// entity is started as recorded instead.
func (a *Applier) asRecorded(steps []step) []step {
	var out []step
	for _, s := range steps {
		if needsCurrent(s) {
			if s.do == doRemove || s.do == doStepAside || !s.record.Done || a.machine.usable.Get(s.id()) {
				continue
			}
			s.do = doUse
		}
		out = append(out, s)
	}
	return out
}
