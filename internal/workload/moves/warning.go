package moves

import (
	"context"
	"fmt"

	"incusd/api"
	"incusd/internal/controller/warnings"
	"incusd/internal/state"
)

// warn raises a warning about this member's cleanup after a move, unless one is open. The leader resolves it.
func (s *Service) warn(ctx context.Context, id string, failure error) {
	view, member := s.cfg.Store.Local().View, s.cfg.Store.ID()
	m, ok := view.Move(id)
	if !ok || hasWarning(view, m, member) {
		return
	}
	subject := "a deleted instance or volume"
	if parent, ok := view.Subject(m.Subject()); ok {
		subject = parent.String()
	}
	problem := cleanupProblem(m, member)
	problem.Message = fmt.Sprintf("The deletion of the data that a move of %s has left is being retried: %v", subject, failure)
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	_ = warnings.Raise(ctx, s.cfg.Env, problem) // the next failure repeats it
}

func cleanupProblem(m *state.Move, member string) state.Problem {
	return state.Problem{Type: state.WarnMoveCleanup, Member: member, Entity: m.Subject(), Severity: api.WarningLow}
}

func hasWarning(view *state.View, m *state.Move, member string) bool {
	return warnings.Open(view, cleanupProblem(m, member)) != nil
}
