package validate

import (
	"maps"
	"slices"
	"strings"

	"incusd/api"
	"incusd/internal/state"
	"incusd/internal/workload/instances/idmap"
)

// KeepVolatile restores the volatile keys if a client has sent back none but those of the ID map, which are mandatory.
// Otherwise a missing key was unset on purpose. A MAC address can always be left out to get a new one.
func KeepVolatile(before, next *state.Instance) {
	for key := range next.Config {
		if state.IsVolatile(key) && !idmap.IsKey(key) && next.Config[key] == before.Config[key] && !isSafeVolatile(key) {
			return
		}
	}
	missing := maps.Clone(before.Config)
	maps.DeleteFunc(missing, func(key, _ string) bool {
		_, sent := next.Config[key]
		return sent || !state.IsVolatile(key) || strings.HasSuffix(key, ".hwaddr")
	})
	if len(missing) > 1 { // a single one is the last that a user has unset
		maps.Copy(next.Config, missing)
	}
}

// isSafeVolatile reports whether a restricted project may set a volatile key.
func isSafeVolatile(key string) bool {
	return slices.Contains([]string{"volatile.apply_template", "volatile.base_image", "volatile.last_state.power"}, key) ||
		key == api.ApplicationKey || strings.HasSuffix(key, ".hwaddr") || strings.HasSuffix(key, ".apply_quota")
}

// permitVolatile refuses a client's change of volatile keys in a restricted project, and a restricted client's in any. The
// replicated command cannot decide that, because the daemon sets these keys by the same command.
func permitVolatile(view *state.View, before, next *state.Instance, by *api.EventRequestor) error {
	if view.AllowsLowLevel(next.Project, by) {
		return nil
	}
	for _, key := range slices.Sorted(maps.Keys(next.Config)) {
		if !state.IsVolatile(key) || isSafeVolatile(key) || next.Config[key] == before.Config[key] {
			continue
		}
		verb := "Changing"
		if before.Config[key] == "" {
			verb = "Setting"
		}
		return api.Errorf(api.ProjectRestricted, "%s %q on container %q in project %q is forbidden", verb, key, next.Name, next.Project).
			WithHint("an administrator can allow it with the key restricted.containers.lowlevel of project %q", next.Project)
	}
	return nil
}

// NewVolatile is permitVolatile for the configuration that a client sends for a new instance. The cluster group is the
// daemon's own record of the placement.
func NewVolatile(view *state.View, project, name string, config map[string]string, by *api.EventRequestor) error {
	placed := &state.Instance{Config: map[string]string{state.ClusterGroupKey: config[state.ClusterGroupKey]}}
	return permitVolatile(view, placed, &state.Instance{Project: project, Name: name, Config: config}, by)
}

// DropUnsafeVolatile removes what NewVolatile would refuse from a copy or an import, whose keys the daemon has set.
func DropUnsafeVolatile(view *state.View, i *state.Instance, by *api.EventRequestor) {
	if !view.AllowsLowLevel(i.Project, by) {
		maps.DeleteFunc(i.Config, func(key, _ string) bool {
			return state.IsVolatile(key) && !isSafeVolatile(key) && key != state.ClusterGroupKey
		})
	}
}
