package recovery

import (
	"context"
	"slices"

	"incusd/api"
	"incusd/internal/base/collect"
	"incusd/internal/base/wait"
	"incusd/internal/raftstore"
	"incusd/internal/state"
)

// Alive tries the addresses of all members in a backup, at the same time, and returns the members that run, in the
// order of their rows. link is the server that wants to restore the backup. own is that server's fingerprint; a
// member with this fingerprint is the server itself. Alive blocks for some seconds at most.
//
// Since the backup was made, a member may have taken the address of another one. So a member that answers is
// identified by its key, and not by its address.
func Alive(ctx context.Context, view *state.View, link raftstore.Link, own string) []*state.Member {
	link.ClusterID, link.Ancestry = view.Cluster().ID, raftstore.AncestryOf(view)
	members := slices.DeleteFunc(view.Members(), func(m *state.Member) bool { return m.Fingerprint == own || m.Fenced != 0 })
	peers := collect.Map(members, func(m *state.Member) raftstore.Peer {
		return raftstore.Peer{ID: m.ID, Fingerprint: m.Fingerprint, Former: m.Former}
	})
	ctx, cancel := context.WithTimeout(ctx, surveyTimeout)
	defer cancel()
	answers := wait.All(members, func(m *state.Member) string {
		if id, err := raftstore.Present(ctx, link, m.Address, peers); err == nil {
			return id
		}
		return ""
	})
	return slices.DeleteFunc(members, func(m *state.Member) bool { return !slices.Contains(answers, m.ID) })
}

// JudgeRestore decides whether a server may restore a backup of view as a new cluster while running members of the
// old one exist. place is the name of the member that the server should become, or "". It is a pure function.
func JudgeRestore(view *state.View, running []*state.Member, place string) *api.Error {
	if len(running) == 0 {
		return nil
	}
	var names, voting []string
	voters := 0
	for _, srv := range view.Servers() {
		if srv.Voter {
			voters++
		}
	}
	for _, m := range running {
		names = append(names, m.Name)
		if view.IsVoter(m.ID) {
			voting = append(voting, m.Name)
		}
	}
	next := "replace " + place
	if _, known := view.MemberByName(place); !known || slices.Contains(names, place) {
		next = "add NAME"
	}
	if len(voting) > voters/2 {
		return api.Errorf(api.Conflict, "A quorum is alive: %d of %d voters are reachable (%s)", len(voting), voters, list(voting)).
			WithHint("join it instead: on %s run incus cluster %s, and use the token on this server; "+
				"for a drill, block this server's access to the members", names[0], next)
	}
	return api.Errorf(api.Conflict, "The cluster of this backup still exists: it has running members (%s), whose state is newer than the backup", list(names)).
		WithHint("see incus cluster list on %s. If the cluster works, join it instead: incus cluster %s; "+
			"if it has lost its quorum, recover it there: incusd cluster recover-from-quorum-loss", names[0], next)
}
