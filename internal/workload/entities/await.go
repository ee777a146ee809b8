package entities

import (
	"context"
	"fmt"
	"maps"
	"strings"

	"incusd/api"
	"incusd/internal/controller"
	"incusd/internal/raftstore"
	"incusd/internal/state"
)

// awaitReports waits until every online member has reported on the row, or until the row is gone. If the row changes
// meanwhile, it waits for reports on the new revision.
func (s *Service) awaitReports(ctx context.Context, row state.EntityResult) error {
	view, now, err := s.await(ctx, row, func(view *raftstore.View, now *state.Entity) []string {
		waiting, _ := progress(view, now)
		return waiting
	})
	if err != nil || now == nil {
		return err
	}
	_, failed := progress(view, now)
	return failure(now, failed)
}

// awaitChange waits until all members that were online have applied a change, or until it was rolled back because one
// of them failed. row is the result of the command that made the change.
func (s *Service) awaitChange(ctx context.Context, row state.EntityResult) error {
	_, now, err := s.await(ctx, row, func(view *raftstore.View, now *state.Entity) []string {
		if _, refused := now.RolledBack(row.Revision); refused {
			waiting, _ := progress(view, now) // until all have gone back
			return waiting
		}
		return pendingMembers(view, now, row.Revision)
	})
	if now == nil {
		return err
	}
	if why, refused := now.RolledBack(row.Revision); refused {
		return rollbackError(now, why)
	}
	return err
}

// awaitUnavailable waits for the online members on which a network was unavailable before a change. They attempt the change at
// once, but their failure causes no rollback, so only their reports show it. A pool's change waits for the missing disk instead.
func (s *Service) awaitUnavailable(ctx context.Context, before *state.Entity, row state.EntityResult) error {
	if before.Kind != state.EntityNetwork {
		return nil
	}
	progressOf := func(view *raftstore.View, now *state.Entity) (waiting, failed []string) {
		now = now.Clone()
		maps.DeleteFunc(now.Members, func(id string, _ state.EntityMember) bool {
			return before.Members[id].Status != state.EntityUnavailable
		})
		return progress(view, now)
	}
	view, now, err := s.await(ctx, row, func(view *raftstore.View, now *state.Entity) []string {
		waiting, _ := progressOf(view, now)
		return waiting
	})
	if err != nil || now == nil {
		return err
	}
	if _, failed := progressOf(view, now); len(failed) > 0 {
		reasons := strings.TrimPrefix(strings.Join(failed, "; "), state.Standalone+": ")
		return api.Errorf(api.EntityFailed, "The change of the network %q is stored, but not in effect: %s", now.Name, reasons).
			WithHint("fix the cause, then run the same command again")
	}
	return nil
}

// rollbackError returns the error of a change that was rolled back.
func rollbackError(row *state.Entity, why state.Rollback) error {
	if why.Member == state.Standalone {
		return api.Errorf(api.EntityFailed, "%s", why.Reason).WithHint("nothing was changed; fix the cause, then run the same command again")
	}
	return api.Errorf(api.EntityFailed, "The %s %q could not be changed on %s: %s", kindText(row.Kind), row.Name, why.Member, why.Reason).
		WithHint("nothing was changed on any member; fix the cause, then run the same command again")
}

// pendingMembers names the members that have not applied a change yet.
func pendingMembers(view *raftstore.View, row *state.Entity, revision uint64) []string {
	var names []string
	if row.PendingChange == nil || row.PendingChange.Revision != revision {
		return nil
	}
	for _, id := range row.PendingChange.Members {
		if m, ok := view.Member(id); ok {
			names = append(names, m.Name)
		}
	}
	return names
}

// awaitPendingChange waits until the members have applied another request's change. It then returns a stale error, so
// that the current change is recomputed.
func (s *Service) awaitPendingChange(ctx context.Context, row *state.Entity) error {
	revision := row.PendingChange.Revision
	_, _, err := s.await(ctx, row.Result(), func(view *raftstore.View, now *state.Entity) []string { return pendingMembers(view, now, revision) })
	if err != nil {
		return err
	}
	return controller.MarkStale(api.PreconditionFail)
}

// await waits until waiting names no members any more for a row that this member has proposed or read. It returns the row
// as it is then, or nil if the row is gone. After a time-out it returns the row too.
func (s *Service) await(ctx context.Context, row state.EntityResult, waiting func(*raftstore.View, *state.Entity) []string) (*raftstore.View, *state.Entity, error) {
	ctx, cancel := context.WithTimeout(ctx, settleTimeout)
	defer cancel()
	for {
		view := s.env.Store.Local()
		now, there := view.Entity(row.ID)
		if !there {
			return view, nil, nil
		}
		names := waiting(view, now)
		if len(names) == 0 {
			warnAboutOffline(ctx, view, now)
			return view, now, nil
		}
		if changed(ctx, view, row.ID) != nil {
			return view, now, api.Errorf(api.Timeout, "The %s %q is still pending on: %s", kindText(row.Kind), row.Name, strings.Join(names, ", ")).
				WithHint("those members continue in the background; check the status with --target MEMBER")
		}
	}
}

// changed blocks until the entity or a member has changed since view.
func changed(ctx context.Context, view *raftstore.View, id string) error {
	select {
	case <-view.WatchEntity(id):
		select {
		case <-view.WatchEntities(): // which ends when the change can be seen
		case <-ctx.Done():
		}
	case <-view.WatchMembers():
	case <-ctx.Done():
	}
	return ctx.Err()
}

// progress returns the online members that have not reported yet, and what failed on which member.
func progress(view *raftstore.View, row *state.Entity) (waiting, failed []string) {
	for _, m := range view.Members() {
		part, ok := row.Members[m.ID]
		switch {
		case !ok:
		case part.Status == state.EntityErrored && part.Revision == row.Revision:
			failed = append(failed, fmt.Sprintf("%s: %s", m.Name, part.Reason))
		case part.Revision == row.Revision && part.Status != state.EntityPending:
		case !m.Offline:
			waiting = append(waiting, m.Name)
		}
	}
	return waiting, failed
}

// failure combines the failures of all members into one error. For a single server, it is that server's own message.
func failure(row *state.Entity, failed []string) error {
	switch {
	case len(failed) == 0:
		return nil
	case len(failed) == 1 && strings.HasPrefix(failed[0], state.Standalone+": "):
		return api.Errorf(api.EntityFailed, "%s", strings.TrimPrefix(failed[0], state.Standalone+": ")).WithHint("fix the cause, then run the same command again")
	}
	doing := "created"
	if row.Deleting {
		doing = "removed"
	}
	return api.Errorf(api.EntityFailed, "The %s %q could not be %s on %d of %d members: %s",
		kindText(row.Kind), row.Name, doing, len(failed), len(row.Members), strings.Join(failed, "; "))
}
