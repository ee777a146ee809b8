package entities

import (
	"fmt"
	"slices"
	"strings"

	"incusd/api"
	"incusd/internal/base/collect"
	"incusd/internal/raftstore"
	"incusd/internal/state"
)

// A VolumeAt says which custom volume a call is about.
type VolumeAt struct {
	Pool, Project, Name string
	// Target is the name of the member that the volume is on. If it is empty, the volume must be the only one of its
	// name in the cluster; otherwise the call is refused. The member that received the call has no precedence, since a
	// client does not choose that member.
	Target string
}

// rows returns the row of the pool and that of the volume.
func (at VolumeAt) rows(view *raftstore.View) (on, row *state.Entity, err error) {
	if on, err = poolRow(view, at.Pool); err != nil {
		return nil, nil, err
	}
	member, err := targeted(view, at.Target)
	if err != nil {
		return nil, nil, err
	}
	all := view.Volumes(at.Pool, view.Owner(at.Project, state.ProjectFeatureVolumes), at.Name)
	found := withoutDeleted(all)
	if member != nil {
		found = volumesOn(all, member)
	}
	switch len(found) {
	case 0:
		err := api.Errorf(api.NotFound, "Storage pool volume not found")
		if len(all) > 0 {
			err = err.WithHint("member %s has no volume %q; it is on: %s", member.Name, at.Name, homes(view, all))
		} else if hint := at.rootDiskHint(view); hint != "" {
			err = err.WithHint("%s", hint)
		}
		return nil, nil, err
	case 1:
		return on, found[0], nil
	}
	return nil, nil, api.Errorf(api.VolumeAmbiguous, "More than one cluster member has a volume named %q. Please target a specific member: %s", at.Name, homes(view, found))
}

// rootDiskHint returns the next step if a missing custom volume may have been meant as a root disk; otherwise "". Where a path or a
// snapshot may follow a volume's name, container/NAME arrives as the volume "container".
func (at VolumeAt) rootDiskHint(view *raftstore.View) string {
	const commands = "use incus copy %[1]s NEW-NAME, incus move %[1]s --storage POOL, incus export %[1]s or incus file pull %[1]s/PATH TARGET"
	if kind, _, _ := strings.Cut(at.Name, "/"); kind == api.VolumeContainer {
		return fmt.Sprintf("container/%[1]s is the root disk of an instance, and no custom volume; "+commands, "NAME")
	}
	if i, ok := view.InstanceNamed(at.Project, at.Name); ok {
		if parent, _ := view.Subject(i.ID); parent.Pool == at.Pool {
			return fmt.Sprintf("the root disk of the instance is the read-only volume container/%[1]s; for its data, "+commands, at.Name)
		}
	}
	return ""
}

// volumesOn returns the volumes that reside on the member.
func volumesOn(all []*state.Entity, member *state.Member) []*state.Entity {
	return slices.DeleteFunc(slices.Clone(all), func(e *state.Entity) bool { return e.Home() != member.ID })
}

// withoutDeleted leaves out volumes that are only there because they could not be removed. If there are no others, it
// returns all.
func withoutDeleted(all []*state.Entity) []*state.Entity {
	rest := slices.DeleteFunc(slices.Clone(all), func(e *state.Entity) bool { return e.Deleting })
	if len(rest) == 0 {
		return all
	}
	return rest
}

// homes names the members that the volumes reside on.
func homes(view *raftstore.View, volumes []*state.Entity) string {
	names := collect.Map(volumes, func(e *state.Entity) string { return Location(view, e) })
	return strings.Join(names, ", ")
}
