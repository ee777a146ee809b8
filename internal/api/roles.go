package api

import (
	"context"

	"incusd/api"
	"incusd/internal/membership"
	"incusd/internal/raftstore"
)

// Leadership moves leadership to another member.
type Leadership interface {
	// MoveLeadership makes the member with that ID lead; if to is empty, any member that can. It returns the ID of
	// the new leader.
	MoveLeadership(ctx context.Context, to string) (leader string, err error)
}

// rolesGet explains why each member has its database role: GET /internal/cluster/roles. It is answered from stale
// data, too.
func (s *Server) rolesGet(c *call, view *raftstore.View) (reply, error) {
	return ok(view, membership.Roles(view)), nil
}

// leaderTransfer moves leadership to the member that the request names, or to any that can lead: POST
// /internal/cluster/transfer-leader. The answer names the new leader.
func (s *Server) leaderTransfer(c *call, req api.ClusterLeader) (reply, error) {
	view, err := clustered(s.read(c.Context()))
	if err != nil {
		return reply{}, err
	}
	to := ""
	if req.Member != "" {
		m, err := view.FindMember(req.Member)
		if err != nil {
			return reply{}, err
		}
		to = m.ID
	}
	leader, err := s.cfg.Leadership.MoveLeadership(c.Context(), to)
	if err != nil {
		return reply{}, err
	}
	answer := api.ClusterLeader{Member: leader}
	if m, ok := view.Member(leader); ok {
		answer.Member = m.Name
	}
	s.cfg.Log.Info("Leadership transferred", "leader", answer.Member)
	return reply{metadata: answer}, nil
}
