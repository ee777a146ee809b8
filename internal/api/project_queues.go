package api

import (
	"context"

	"incusd/internal/base/allowance"
	"incusd/internal/server/operations"
)

// MaxCopies limits the copies and refreshes within the cluster that a member creates for a restricted project at a time.
const MaxCopies = 4

// awaitPlace blocks until a project has a free place in a limiter. Only a restricted project has to wait.
func (s *Server) awaitPlace(ctx context.Context, l *allowance.Limiter, project string, progress func(string)) (func(), error) {
	if !s.cfg.Store.Local().IsRestricted(project) {
		return func() {}, nil
	}
	return l.Take(ctx, project, 1, progress)
}

// queuedCopy returns a task that waits for the other copies of a project, before it locks or freezes its source.
func (s *Server) queuedCopy(project string, task operations.Task) operations.Task {
	return func(ctx context.Context, progress operations.Progress) error {
		release, err := s.awaitPlace(ctx, s.limits.copies, project, progress.Under(operations.TransferProgress))
		if err != nil {
			return err
		}
		defer release()
		return task(ctx, progress)
	}
}
