package presence

import (
	"context"
	"log/slog"
	"time"

	"incusd/internal/membership"
)

// ClearStopping clears the flag Stopping in this member's row whenever it is set although stopping returns false. An
// earlier run of the daemon has left it, and a stopping member is never promoted. ClearStopping returns when ctx ends.
func ClearStopping(ctx context.Context, replica Replica, stopping func() bool, now func() time.Time, log *slog.Logger) {
	const retryInterval, timeout = time.Second, 5 * time.Second
	for ctx.Err() == nil {
		swapped := replica.Swapped()
		store, view := replica.Store(), replica.Local()
		m, ok := view.Member(store.ID())
		if !ok || !m.Stopping || stopping() {
			select {
			case <-view.WatchMembers():
			case <-swapped:
			case <-ctx.Done():
			}
			continue
		}
		attempt, cancel := context.WithTimeout(ctx, timeout)
		err := membership.ComeBack(attempt, store, now)
		cancel()
		if err == nil {
			continue
		}
		log.Debug("cannot clear this member's stopping flag; retrying", "err", err)
		select {
		case <-time.After(retryInterval):
		case <-ctx.Done():
		}
	}
}
