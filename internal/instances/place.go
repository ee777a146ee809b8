package instances

import (
	"maps"
	"math/rand/v2"
	"slices"

	"incusd/api"
	"incusd/internal/raftstore"
	"incusd/internal/state"
)

// Place chooses the member that gets a new instance: of those that take instances, one that has the fewest. A group
// limits the choice; "" is none. The member with the ID near is taken if no other one has fewer.
func Place(view *raftstore.View, project, group, near string) (*state.Member, error) {
	if _, ok := view.Group(group); !ok && group != "" {
		return nil, api.Errorf(api.BadRequest, "Cluster group %q doesn't exist", group).WithHint("see incus cluster group list")
	}
	allowed, err := allowedGroups(view, project)
	if err != nil {
		return nil, err
	}
	if group != "" && allowed != nil && !slices.Contains(allowed, group) {
		return nil, api.Errorf(api.NotAuthorized, "Project isn't allowed to use this cluster group: %q", group)
	}
	var best []*state.Member
	fewest := 0
	for _, m := range view.Members() {
		if !takesInstances(m, group) || group != "" && !slices.Contains(m.Groups, group) || !inOneOf(m, allowed) {
			continue
		}
		n := len(view.InstancesOn(m.ID))
		if best == nil || n < fewest {
			best, fewest = nil, n
		}
		if n == fewest {
			best = append(best, m)
		}
	}
	if best == nil {
		return nil, api.Errorf(api.Unavailable, "Couldn't find a cluster member for the instance").
			WithHint("see incus cluster list; a member may be offline, evacuated, or have scheduler.instance=manual")
	}
	if n := slices.IndexFunc(best, func(m *state.Member) bool { return m.ID == near }); n >= 0 {
		return best[n], nil
	}
	return best[rand.IntN(len(best))], nil // so that many that come at once do not all go to the same one
}

// MayPlaceOn refuses a member that the project's instances must not be on.
func MayPlaceOn(view *raftstore.View, project string, m *state.Member) error {
	allowed, err := allowedGroups(view, project)
	if err == nil && !inOneOf(m, allowed) {
		err = api.Errorf(api.NotAuthorized, "Project isn't allowed to use this cluster member: %q", m.Name)
	}
	if err == nil && m.Maintenance != "" {
		err = api.Errorf(api.NotAuthorized, "Cluster member is evacuated").WithHint("use another member, or end the evacuation: incus cluster restore %s", m.Name)
	}
	return err
}

// InGroup returns the configuration of a new instance that was meant for a group of members, with a note of the group.
func InGroup(config api.ConfigMap, group string) api.ConfigMap {
	config = maps.Clone(config)
	if config == nil {
		config = api.ConfigMap{}
	}
	config["volatile.cluster.group"] = group
	return config
}

// allowedGroups returns the groups of members that a project may use; nil if it may use all.
func allowedGroups(view *raftstore.View, project string) ([]string, error) {
	p, ok := view.Project(project)
	if !ok {
		return nil, api.Errorf(api.NotFound, "Project not found")
	}
	return p.AllowedGroups(), nil
}

func inOneOf(m *state.Member, groups []string) bool {
	return groups == nil || slices.ContainsFunc(groups, func(group string) bool { return slices.Contains(m.Groups, group) })
}

// takesInstances reports whether a member gets instances that were not meant for it by name.
func takesInstances(m *state.Member, group string) bool {
	switch m.Config["scheduler.instance"] {
	case "manual":
		return false
	case "group":
		if group == "" {
			return false
		}
	}
	return !m.Offline && m.Maintenance == "" && m.Removal == nil
}
