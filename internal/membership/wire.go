package membership

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"incusd/api"
	"incusd/internal/raftstore"
	"incusd/internal/state"
)

// Status words of members on the wire.
const (
	StatusOnline     = "Online"
	StatusOffline    = "Offline"
	StatusEvacuating = "Evacuating"
	StatusEvacuated  = "Evacuated"
	StatusRestoring  = "Restoring"
)

// timeFormat is the format of times in members' messages.
const timeFormat = "2006-01-02 15:04:05 -0700"

// assignableRoles are the roles that an administrator can give, in the order in which the wire lists them.
var assignableRoles = []string{api.RoleEventHub, api.RoleOVNChassis, api.RoleDatabaseClient}

// Members returns the active members of view in API form, in the order in which they joined. now is this
// member's wall clock; it is used only for times in messages.
func Members(view *raftstore.View, now time.Time) []api.ClusterMember {
	members := view.Members()
	out := make([]api.ClusterMember, len(members))
	for i, m := range members {
		out[i] = Member(view, m, now)
	}
	return out
}

// Member returns m, a member of view, in API form.
func Member(view *raftstore.View, m *state.Member, now time.Time) api.ClusterMember {
	status, message := liveness(view, m, now)
	_, silent := view.Silent[m.ID]
	return api.ClusterMember{
		ClusterMemberPut: writable(view, m),
		ServerName:       m.Name,
		URL:              "https://" + m.Address,
		Database:         databaseRole(view, m) != "",
		Status:           status,
		Message:          message,
		Architecture:     m.Architecture,
		Silent:           silent && status == StatusOnline && view.Stale == nil,
		Offline:          m.Offline && status != StatusOffline,
		Removing:         m.Removal != nil,
	}
}

// writable returns the part of a member that clients can change with PUT.
func writable(view *raftstore.View, m *state.Member) api.ClusterMemberPut {
	put := api.ClusterMemberPut{
		Roles:         wireRoles(view, m),
		FailureDomain: m.FailureDomain,
		Description:   m.Description,
		Config:        api.ConfigMap{},
		Groups:        append([]string{}, m.Groups...),
	}
	put.FailureDomain = cmp.Or(put.FailureDomain, state.DefaultFailureDomain)
	maps.Copy(put.Config, m.Config)
	return put
}

// wireRoles lists the stored roles first, then the leader's, then the database role.
func wireRoles(view *raftstore.View, m *state.Member) []string {
	roles := []string{}
	if m.Witness {
		roles = append(roles, api.RoleWitness)
	}
	for _, r := range assignableRoles {
		if slices.Contains(m.Roles, r) {
			roles = append(roles, r)
		}
	}
	if view.Leader == m.ID {
		roles = append(roles, api.RoleDatabaseLeader)
	}
	if r := databaseRole(view, m); r != "" {
		roles = append(roles, r)
	}
	return roles
}

// databaseRole returns the member's database role on the wire. Raft's configuration decides whether the member votes;
// the state only says which role is wanted.
func databaseRole(view *raftstore.View, m *state.Member) string {
	switch {
	case view.IsVoter(m.ID):
		return api.RoleDatabase
	case m.Role == state.RoleStandby && m.Fenced == 0:
		return api.RoleDatabaseStandby
	}
	return ""
}

// Online reports whether m takes part, as far as the member that made view knows. Normally the leader's judgement
// counts; in a stale view a member is also offline if it does not answer this one.
func Online(view *raftstore.View, m *state.Member) bool {
	return !m.Offline && !(view.Stale != nil && view.Stale.Silent[m.ID])
}

// fencedMessage leaves out the advice that the recovery has put into the row. That advice may not fit: a member that
// had no vote comes back by itself, and the volumes of any member may still be good.
func fencedMessage(m *state.Member) string {
	what, _, _ := strings.Cut(m.Reason, ":")
	return what + ": see incus cluster doctor"
}

func liveness(view *raftstore.View, m *state.Member, now time.Time) (status, message string) {
	status, message = StatusOnline, "Fully operational"
	if word := maintenanceStatus(m); word != "" {
		status, message = word, "Unavailable due to maintenance"
	} else if m.Offline {
		silent := max(now.Sub(m.Since), 0).Round(time.Second)
		status = StatusOffline
		message = fmt.Sprintf("No heartbeat for %s (%s)", silent, m.Since.Format(timeFormat))
	} else if ago, silent := view.Silent[m.ID]; silent { // it has been silent for less than cluster.offline_threshold
		message = "No answer since " + now.Add(-ago).Format(timeFormat)
	}
	switch {
	case m.Removal != nil:
		message = "Being removed: " + removalStep(view, m)
	case view.SplitBrain[m.ID]:
		message = "Split brain: it runs in another cluster recovered from this one; see incus cluster doctor"
	case m.Fenced != 0:
		message = fencedMessage(m)
	}
	switch {
	case view.Stale == nil:
		return status, message
	case view.Stale.Silent[m.ID] && m.Maintenance == "":
		return StatusOffline, staleSince(view.Stale) + "; does not answer this member"
	}
	return status, staleSince(view.Stale) + "; last known: " + message
}

// maintenanceStatus returns the status word for a member in maintenance; "" for any other member. This word is shown
// in place of Online or Offline.
func maintenanceStatus(m *state.Member) string {
	switch m.Maintenance {
	case state.MaintenanceEvacuating:
		return StatusEvacuating
	case state.MaintenanceEvacuated:
		return StatusEvacuated
	case state.MaintenanceRestoring:
		return StatusRestoring
	}
	return ""
}

// staleSince says why, and since when, the view is stale.
func staleSince(stale *raftstore.Stale) string {
	var text string
	switch stale.Reason { // the text is shown in the rows of other members, so it cannot say "this member"
	case api.NoQuorum, api.DiskFull:
		text = stale.Reason.Error()
	case api.MemberBehind:
		text = "The member that answers is behind the cluster"
	case api.MemberRemoved:
		text = "The member that answers was removed from the cluster"
	default:
		text = "The member that answers reports: " + cmp.Or(stale.Message, stale.Reason.Error())
	}
	switch {
	case stale.Since.IsZero():
		return text
	case stale.Reason == api.MemberRemoved:
		return text + " at " + stale.Since.Format(timeFormat)
	}
	return text + " since " + stale.Since.Format(timeFormat)
}
