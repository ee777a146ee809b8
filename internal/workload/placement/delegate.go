package placement

import (
	"cmp"
	"slices"

	"incusd/api"
	"incusd/internal/raftstore"
	"incusd/internal/state"
)

// Delegate returns the member that handles a request in place of a witness; an empty project is the default one. It is
// the oldest suitable member, so that related requests, such as the imports of a volume and its instance, reach the same
// one. It fails with api.Unavailable if only witnesses are online.
func Delegate(view *raftstore.View, project string) (*state.Member, error) {
	hosts := slices.DeleteFunc(view.Hosts(), func(m *state.Member) bool { return m.Offline })
	if len(hosts) == 0 {
		return nil, api.Errorf(api.Unavailable, "This member is a witness, and no other member is online to handle the request").
			WithHint("see incus cluster list")
	}
	var groups []string
	if p, ok := view.Project(cmp.Or(project, api.DefaultProject)); ok {
		groups = p.AllowedGroups()
	}
	rank := func(m *state.Member) int {
		switch _, silent := view.Silent[m.ID]; {
		case !inOneOf(m, groups):
			return 3
		case silent || m.Stopping || view.Stale != nil && view.Stale.Silent[m.ID]:
			return 2
		case unavailable(m) != "":
			return 1
		}
		return 0
	}
	return slices.MinFunc(hosts, func(a, b *state.Member) int { return rank(a) - rank(b) }), nil
}
