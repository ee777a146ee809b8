package membership

import (
	"context"

	"incusd/api"
	"incusd/internal/state"
)

// RenameMember gives the member called name another name. The member need not be online: the name is kept in the
// replicated state, where the member reads it like all others. It fails with NotClustered, MemberNotFound,
// NameInvalid, and NameTaken if another member has the name or a server is about to join under it. It blocks until
// the change is committed or ctx ends.
func (s *Admissions) RenameMember(ctx context.Context, name, newName string, requestor *api.EventRequestor) error {
	view, err := s.readClustered(ctx)
	if err != nil {
		return err
	}
	m, err := view.FindMember(name)
	if err != nil {
		return err
	}
	if newName != name {
		if err := view.CheckNameCase(newName, m.Fingerprint, s.env.Now()); err != nil {
			return err
		}
	}
	err = s.env.Propose(ctx, state.KindMemberRename, state.MemberRename{ID: m.ID, Expect: name, Name: newName}, requestor)
	if err != nil {
		return err
	}
	s.env.Log.Info("Member renamed", "member", newName, "before", name)
	return nil
}
