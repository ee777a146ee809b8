package state

import (
	"maps"

	"incusd/api"
)

// A project that shares another project's images but has profiles of its own keeps its own list of profiles per image.

// HasOwnImageProfiles reports whether a project keeps its own lists for the images of the project owner.
func (v *View) HasOwnImageProfiles(project, owner string) bool {
	return v.Owner(project, ProjectFeatureImages) == owner && v.Owner(project, ProjectFeatureProfiles) != v.Owner(owner, ProjectFeatureProfiles)
}

// ImageProfiles returns the default profiles for a project's instances of an image.
func (v *View) ImageProfiles(i *Image, project string) []string {
	if !v.HasOwnImageProfiles(project, i.Project) {
		return i.Profiles
	}
	if own, ok := i.ProjectProfiles[project]; ok {
		return own
	}
	for _, name := range i.Profiles {
		if _, ok := v.Profile(project, name); !ok {
			return []string{api.DefaultProfile}
		}
	}
	return i.Profiles
}

// checkImageProfiles rejects a list with profiles that the project does not have.
func (tx *readTx) checkImageProfiles(project string, names []string) error {
	if n := len(names); n > MaxDevices {
		return api.Errorf(api.TooLarge, "The image has %d profiles, the limit is %d", n, MaxDevices)
	}
	for _, name := range names {
		if _, ok := findProfile(tx.Txn, project, name); !ok {
			return badRequest("Profile '%s' doesn't exist", name)
		}
	}
	return nil
}

// addProjectProfiles sets the lists of some projects.
func (i *Image) addProjectProfiles(lists map[string][]string) {
	if len(lists) > 0 {
		all := map[string][]string{}
		maps.Copy(all, i.ProjectProfiles)
		maps.Copy(all, lists)
		i.ProjectProfiles = all
	}
}

// editProjectProfiles lets edit change the lists of every image that has one for the project.
func (tx *transaction) editProjectProfiles(project string, edit func(lists map[string][]string)) {
	for _, i := range imageTable.list(tx.Txn, primary) {
		if _, ok := i.ProjectProfiles[project]; ok {
			next := *i
			next.ProjectProfiles = maps.Clone(i.ProjectProfiles)
			edit(next.ProjectProfiles)
			imageTable.put(tx, &next)
		}
	}
}

// replaceInProjectProfiles replaces a profile in its project's lists with its new name or, if it is deleted, with none.
func (tx *transaction) replaceInProjectProfiles(p *Profile, with ...string) {
	tx.editProjectProfiles(p.Project, func(lists map[string][]string) {
		names := []string{}
		for _, name := range lists[p.Project] {
			if name == p.Name {
				names = append(names, with...)
			} else {
				names = append(names, name)
			}
		}
		lists[p.Project] = names
	})
}
