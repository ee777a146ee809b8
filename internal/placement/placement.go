// Package placement chooses the cluster member for a new instance. It only reads the replicated state, so any member can use it.
package placement

import (
	"maps"
	"math/rand/v2"
	"slices"
	"strings"

	"incusd/api"
	"incusd/internal/state"
)

// Choose returns the member for a new instance of a project. target is a member's name, "@" and a group's name, or
// empty. A standalone server has no choice, and gets nil.
func Choose(view *state.View, project, target string) (*state.Member, error) {
	return choose(view, project, target, "")
}

// ChooseForCopy is Choose for a copy of source, and prefers the member of source. Without a target, the copy of an
// instance with custom volumes stays on that member, because it needs the same volumes.
func ChooseForCopy(view *state.View, project, target string, source *state.Instance) (*state.Member, error) {
	_, devices := view.Expand(source)
	m, ok := view.Member(source.MemberID)
	if ok && view.Cluster().Enabled && target == "" && slices.ContainsFunc(slices.Collect(maps.Values(devices)), state.IsVolumeDevice) {
		return m, permit(view, project, m)
	}
	return choose(view, project, target, source.MemberID)
}

// ChooseForImport is Choose, but prefers the member that has received the archive, where its volumes were imported too.
func ChooseForImport(view *state.View, project, target, receiver string) (*state.Member, error) {
	if m, ok := view.Member(receiver); ok && view.Cluster().Enabled && target == "" && isCandidate(m, "") && permit(view, project, m) == nil {
		return m, nil
	}
	return Choose(view, project, target)
}

func choose(view *state.View, project, target, near string) (*state.Member, error) {
	switch group, isGroup := strings.CutPrefix(target, "@"); {
	case !view.Cluster().Enabled && target != "":
		return nil, api.Errorf(api.BadRequest, "Target only allowed when clustered")
	case !view.Cluster().Enabled:
		return nil, nil
	case isGroup || target == "":
		return leastLoaded(view, project, group, near)
	}
	m, ok := view.MemberByName(target)
	if !ok {
		return nil, api.Errorf(api.MemberNotFound, "Cluster member %q not found", target)
	}
	return m, permit(view, project, m)
}

// RecordTarget returns the configuration of a new instance with the cluster group that its target names, if any.
func RecordTarget(config api.ConfigMap, target string) api.ConfigMap {
	group, ok := strings.CutPrefix(target, "@")
	if !ok {
		return config
	}
	recorded := api.ConfigMap{}
	maps.Copy(recorded, config)
	recorded["volatile.cluster.group"] = group
	return recorded
}

// leastLoaded returns a candidate with the fewest instances, preferring the member with the ID near. A group other than
// "" limits the choice.
func leastLoaded(view *state.View, project, group, near string) (*state.Member, error) {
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
		if !isCandidate(m, group) || group != "" && !slices.Contains(m.Groups, group) || !inOneOf(m, allowed) {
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
	return best[rand.IntN(len(best))], nil // spreads concurrent requests
}

// permit refuses a member that is evacuated, or that the project may not use.
func permit(view *state.View, project string, m *state.Member) error {
	allowed, err := allowedGroups(view, project)
	if err == nil && !inOneOf(m, allowed) {
		err = api.Errorf(api.NotAuthorized, "Project isn't allowed to use this cluster member: %q", m.Name)
	}
	if err == nil && m.Maintenance != "" {
		err = api.Errorf(api.NotAuthorized, "Cluster member is evacuated").WithHint("use another member, or end the evacuation: incus cluster restore %s", m.Name)
	}
	return err
}

// allowedGroups returns the cluster groups that a project may use; nil for all.
func allowedGroups(view *state.View, project string) ([]string, error) {
	p, ok := view.Project(project)
	if !ok {
		return nil, api.Errorf(api.NotFound, "Project not found")
	}
	return p.AllowedGroups(), nil
}

func inOneOf(m *state.Member, groups []string) bool {
	return groups == nil || slices.ContainsFunc(groups, func(group string) bool { return slices.Contains(m.Groups, group) })
}

// isCandidate reports whether a member gets instances that do not target it by name.
func isCandidate(m *state.Member, group string) bool {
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
