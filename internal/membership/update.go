package membership

import (
	"context"
	"slices"

	"incusd/api"
	"incusd/internal/state"
)

// UpdateMember replaces the writable part of the member with that ID. expect, if not empty, is the WritableHash that
// the caller saw. It fails with NotClustered, MemberNotFound, PreconditionFail if the member has changed since,
// NotFound for an unknown group, and BadRequest or ConfigInvalid for values that are not allowed. It blocks until the
// change is committed or ctx ends.
func (s *Admissions) UpdateMember(ctx context.Context, id string, put api.ClusterMemberPut, expect string, requestor *api.EventRequestor) error {
	view, err := s.readClustered(ctx)
	if err != nil {
		return err
	}
	m, ok := view.Member(id)
	if !ok {
		return api.MemberNotFound
	}
	if slices.Contains(put.Roles, api.RoleWitness) != m.Witness {
		return api.Errorf(api.BadRequest, "The %q role cannot be added or dropped", api.RoleWitness).
			WithHint("remove the member with incus cluster remove --evacuate, and add it again with or without --witness")
	}
	roles, err := storedRoles(put.Roles, view.IsVoter(id))
	if err != nil {
		return err
	}
	// The command checks the other rules, because only it sees the state that it changes.
	err = s.env.Propose(ctx, state.KindMemberUpdate, state.MemberUpdate{
		ID:            id,
		Expect:        expect,
		Roles:         roles,
		FailureDomain: put.FailureDomain,
		Description:   put.Description,
		Config:        put.Config,
		Groups:        put.Groups,
	}, requestor)
	if err != nil {
		return err
	}
	s.env.Log.Info("Member updated", "member", m.Name)
	return nil
}

// storedRoles removes the database's own roles and witness from a list of roles in API form. Clients send back what they
// got, so these roles may be in the list. But an administrator cannot choose them: the planner decides who votes.
func storedRoles(roles []string, voter bool) ([]string, error) {
	switch listed := slices.Contains(roles, api.RoleDatabase); {
	case voter && !listed:
		return nil, api.Errorf(api.BadRequest, "The %q role cannot be dropped at this time", api.RoleDatabase).
			WithHint("the cluster assigns this role automatically; keep it as incus cluster show lists it")
	case !voter && listed:
		return nil, api.Errorf(api.BadRequest, "The %q role cannot be added at this time", api.RoleDatabase).
			WithHint("the cluster assigns this role automatically; incus cluster role explain shows why the member is not a voter")
	}
	return slices.DeleteFunc(slices.Clone(roles), func(r string) bool {
		return r == api.RoleDatabase || r == api.RoleDatabaseLeader || r == api.RoleDatabaseStandby || r == api.RoleWitness
	}), nil
}
