package membership

import (
	"fmt"

	"incusd/api"
	"incusd/internal/raftstore"
	"incusd/internal/shared/textfmt"
	"incusd/internal/state"
)

// An Explanation says why a member has the database role that it has, or is about to get another one.
type Explanation struct {
	ID string
	// Role is the role that Plan gives the member: state.RoleVoter, RoleStandby or RoleSpare.
	Role   string
	Leader bool
	// Text is one sentence.
	Text string
}

// Explain says why Plan gives each member its role. The explanations are ordered by the members' numbers.
func Explain(members []Candidate, want Targets) []Explanation {
	members = inOrder(members)
	e := explainer{roles: wantedRoles(members, want), want: want, target: voterTarget(members, want.Voters)}
	for _, m := range members {
		if m.able() {
			e.able++
		}
	}
	out := make([]Explanation, len(members))
	for i, m := range members {
		out[i] = Explanation{ID: m.ID, Role: e.roles[m.ID], Leader: m.Leader, Text: e.explain(m)}
	}
	return out
}

type explainer struct {
	roles  map[string]string
	want   Targets
	target int // how many voters there should be
	able   int // how many members count for the target
	ranked int // how many stand-bys are explained so far
}

func (e *explainer) explain(m Candidate) string {
	switch {
	case e.roles[m.ID] == state.RoleVoter && !m.Voter && !m.Ready:
		return "about to be promoted: it is unreachable or has not caught up"
	case e.roles[m.ID] == state.RoleVoter && !m.Voter:
		return fmt.Sprintf("about to be promoted: one of %s", textfmt.Count(e.target, "voter"))
	case e.roles[m.ID] == state.RoleVoter:
		return e.votes(m) + leads(m)
	case m.Voter && m.Leader:
		return "about to transfer leadership and be demoted: " + e.without(m)
	case m.Voter:
		return "about to be demoted: " + e.without(m)
	case e.roles[m.ID] == state.RoleStandby:
		return e.standsBy(m)
	}
	return "no role: " + e.without(m)
}

func leads(m Candidate) string {
	if m.Leader {
		return "; leader"
	}
	return ""
}

// votes says why a voter is one. Anything that speaks against it is named first.
func (e *explainer) votes(m Candidate) string {
	switch {
	case against(m) != "":
		return "voter although " + against(m) + ": no other member can replace it"
	case !m.Online:
		return "voter although offline: no online member can replace it"
	}
	return fmt.Sprintf("voter: one of %s", textfmt.Count(e.target, "voter"))
}

func (e *explainer) standsBy(m Candidate) string {
	e.ranked++
	text := fmt.Sprintf("stand-by: %d of %d; promoted if a voter fails", e.ranked, e.want.Standby)
	switch {
	case !m.Online:
		text = fmt.Sprintf("stand-by although offline: %d of %d; no online member can replace it", e.ranked, e.want.Standby)
	case e.target < min(e.want.Voters, e.able):
		text += "; an even number of voters would not tolerate more failures"
	}
	return text
}

// without says why a member has no role.
func (e *explainer) without(m Candidate) string {
	switch {
	case against(m) != "":
		return against(m)
	case !m.Online:
		return "offline"
	case !m.Ready:
		return "it is unreachable or has not caught up"
	}
	return fmt.Sprintf("the target of %s and %s is met", textfmt.Count(e.target, "voter"), textfmt.Count(e.want.Standby, "stand-by"))
}

// against returns what speaks against a role for the member; "" if nothing does.
func against(m Candidate) string {
	switch {
	case m.Fenced:
		return "fenced by a recovery"
	case m.Leaving:
		return "being removed"
	case m.Client:
		return api.RoleDatabaseClient
	case m.Stopping:
		return "stopping"
	case m.Evacuated:
		return "evacuated"
	}
	return ""
}

// Roles explains the database role of each active member of view, in the order of their numbers. It knows only what
// the local view tells. Only the leader knows whether an online member has the log, so Roles assumes that it
// has.
func Roles(view *raftstore.View) []api.ClusterMemberRole {
	members := candidates(view.View, view.Servers(), view.Leader, func(string) bool { return true })
	out := make([]api.ClusterMemberRole, 0, len(members))
	for _, e := range Explain(members, targets(view.View)) {
		m, _ := view.Member(e.ID)
		out = append(out, api.ClusterMemberRole{ServerName: m.Name, Role: wireRole(e.Role), Leader: e.Leader, Message: e.Text})
	}
	return out
}

// wireRole returns the protocol's word for a planned role.
func wireRole(role string) string {
	switch role {
	case state.RoleVoter:
		return api.RoleDatabase
	case state.RoleStandby:
		return api.RoleDatabaseStandby
	}
	return ""
}
