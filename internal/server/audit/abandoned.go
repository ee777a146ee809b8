package audit

import (
	"context"
	"time"

	"incusd/api"
	"incusd/internal/controller"
	"incusd/internal/state"
)

// EndAbandoned gives the result unknown to the started entries that no member will end, until ctx ends. If a member was only
// partitioned, its own result replaces that one.
func (r *Recorder) EndAbandoned(ctx context.Context) {
	hasCaughtUp := false
	loop := controller.Loop{Watch: controller.Members, Retry: proposeTime, MaxRetry: time.Minute}
	loop.Run(ctx, r.env, func(ctx context.Context, pass *controller.Pass) (err error) {
		view := pass.View
		if !hasCaughtUp { // the last entries of the previous daemon may not be applied yet
			if view, err = r.env.ReadWithin(ctx, proposeTime); err != nil {
				return err
			}
			hasCaughtUp = true
		}
		if !view.Has(state.FeatureAuditTrail) {
			return nil
		}
		for _, e := range view.AuditAfter(0) {
			if e.Result == api.AuditStarted && r.isAbandoned(view.View, e) {
				ended := *e
				ended.Number, ended.Result, ended.Reason = e.Number-1, api.AuditUnknown, api.AuditInterrupted // see state.AuditRecord
				r.write(ended)
			}
		}
		return nil
	})
}

// isAbandoned reports whether a started entry is neither open in this daemon, nor that of another member that is online. An entry
// of an older release has no executor.
func (r *Recorder) isAbandoned(view *state.View, e *api.AuditEntry) bool {
	if m, ok := view.Member(e.Executor); ok && !m.Offline && m.ID != r.env.Store.ID() {
		return false
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.open[e.ID] == nil
}
