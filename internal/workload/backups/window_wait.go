package backups

import (
	"context"
	"errors"
	"time"

	"incusd/internal/base/wait"
	"incusd/internal/config/schema"
	"incusd/internal/host/restic"
	"incusd/internal/state"
)

const (
	// lockTimeout is how long the maintenance waits for running backups.
	lockTimeout = 10 * time.Minute
	// lockPause is how long the window stays closed after the maintenance has found the repository locked.
	lockPause = time.Minute
)

// inWindow runs work, which needs restic's exclusive lock, while new backups wait for the repository. restic waits only briefly for the
// running ones. If one outlasts that, the window closes, so that it does not keep all other backups waiting, and work is repeated later.
//
// A repository that is never idle would then never be maintained, so the window stays open once its maintenance is overdue.
func (s *Service) inWindow(ctx context.Context, ref state.BackupRepositoryRef, progress func(string), work func(*window) error) error {
	deadline := time.Now().Add(lockTimeout)
	isRepeated := func(err error) bool {
		return errors.Is(err, restic.ErrLocked) && ctx.Err() == nil && time.Now().Before(deadline)
	}
	for {
		repeats := false
		err := s.inOneWindow(ctx, ref, progress, func(w *window) error {
			for {
				failure := w.result.Failure
				err := work(w)
				repeats = isRepeated(err)
				if !repeats {
					return err
				}
				w.result.Failure = failure // it has not failed yet
				if !w.isOverdue() || !wait.Sleep(ctx, time.Second) {
					return err
				}
			}
		})
		if !repeats {
			return err
		}
		progress("waiting for a lock of a running or interrupted backup")
		if !wait.Sleep(ctx, lockPause) {
			return ctx.Err()
		}
	}
}

func (w *window) isOverdue() bool {
	r := w.repository
	return isOverdue(setting(r, schema.RepositoryMaintenance), r.ID, r.Maintenance.LastRun, w.cfg.Now())
}
