package presence

import (
	"context"
	"log/slog"
	"time"

	"incusd/internal/controller"
	"incusd/internal/state"
)

// ClearStopping clears Stopping and ShutDown in this member's row whenever one is set although stopping returns false. An
// earlier run of the daemon has left it, and a stopping member is never promoted. ClearStopping returns when ctx ends.
func ClearStopping(ctx context.Context, env controller.Env, stopping func() bool) {
	const retryInterval, timeout = time.Second, 5 * time.Second
	loop := controller.Loop{
		Watch: controller.Members, Retry: retryInterval,
		Failure: "cannot clear this member's stopping flag; retrying", Level: slog.LevelDebug,
	}
	loop.Run(ctx, env, func(ctx context.Context, pass *controller.Pass) error {
		m, ok := pass.View.Member(env.Store.ID())
		if !ok || !m.Stopping && !m.ShutDown || stopping() {
			return nil
		}
		return env.ProposeWithin(ctx, timeout, state.KindMemberStopping, state.MemberStopping{ID: m.ID, Stopping: false}, nil)
	})
}
