package placement

import (
	"maps"
	"slices"
	"strings"

	"incusd/api"
	"incusd/internal/state"
)

// Named returns the member that a request names. It refuses a witness, an evacuated member, and one that the project
// may not use.
func Named(view *state.View, project, name string) (*state.Member, error) {
	m, ok := view.MemberByName(name)
	if !ok {
		return nil, api.Errorf(api.MemberNotFound, "Cluster member %q not found", name)
	}
	return m, permit(view, project, m)
}

// RecordTarget returns the configuration of an instance with the cluster group that its target names, if any.
func RecordTarget(config api.ConfigMap, target string) api.ConfigMap {
	group, ok := strings.CutPrefix(target, "@")
	if !ok {
		return config
	}
	recorded := api.ConfigMap{}
	maps.Copy(recorded, config)
	recorded[state.ClusterGroupKey] = group
	return recorded
}

func permit(view *state.View, project string, m *state.Member) error {
	if err := m.CheckHost(); err != nil {
		return err
	}
	allowed, err := allowedGroups(view, project, "")
	if err == nil && !inOneOf(m, allowed) {
		err = api.Errorf(api.NotAuthorized, "Project isn't allowed to use this cluster member: %q", m.Name)
	}
	if err == nil && !m.AcceptsInstances() {
		err = api.Errorf(api.NotAuthorized, "Cluster member is evacuated").WithHint("use another member, or end the evacuation: incus cluster restore %s", m.Name)
	}
	return err
}

// allowedGroups returns the cluster groups that a project may use; nil for all. It refuses a target group other than ""
// that is not among them.
func allowedGroups(view *state.View, project, target string) ([]string, error) {
	if _, ok := view.Group(target); !ok && target != "" {
		return nil, api.Errorf(api.BadRequest, "Cluster group %q doesn't exist", target).WithHint("see incus cluster group list")
	}
	p, ok := view.Project(project)
	if !ok {
		return nil, api.Errorf(api.NotFound, "Project not found")
	}
	allowed := p.AllowedGroups()
	if target != "" && allowed != nil && !slices.Contains(allowed, target) {
		return nil, api.Errorf(api.NotAuthorized, "Project isn't allowed to use this cluster group: %q", target)
	}
	return allowed, nil
}
