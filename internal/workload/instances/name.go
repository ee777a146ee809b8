package instances

import (
	"incusd/api"
	"incusd/internal/shared/petname"
	"incusd/internal/state"
)

// RandomName returns a name that is free in the project.
func RandomName(view *state.View, project string) string {
	return petname.Generate(func(name string) bool {
		_, taken := view.InstanceNamed(project, name)
		return taken
	})
}

// commandTarget returns the arguments by which a command in a hint names an instance. Without the project, the command
// could act on a namesake.
func commandTarget(i *state.Instance) string {
	return i.Name + api.ProjectFlag(i.Project)
}
