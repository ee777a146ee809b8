package state

import (
	"slices"

	"incusd/api"
)

// Certificates and certificate add tokens give rights in projects, which they name. The functions below make sure
// that a name never comes to mean a different project from the one that an administrator meant.

// knownProjects returns names in their order, each once. It refuses a name that no project has: if somebody made a
// project of that name later, a client would have rights in it without anybody knowing.
func (tx *transaction) knownProjects(names []string) ([]string, error) {
	out := []string{}
	for _, name := range names {
		if _, ok := projectOf(tx.Txn, name); !ok {
			return nil, api.Errorf(api.NotFound, "Project %q not found", name).
				WithHint("see incus project list for the names")
		}
		if !slices.Contains(out, name) {
			out = append(out, name)
		}
	}
	return out, nil
}

// mayChange refuses a client that changes something in a project without having a right there. It is the rule of
// command version 1; since version 2, judge decides instead.
func (tx *transaction) mayChange(project string) error {
	by := tx.cmd.Requestor
	if tx.knows(2) || by == nil || by.Protocol != "tls" {
		return nil
	}
	c, ok := certificateTable.get(tx.Txn, primary, by.Username)
	switch {
	case !ok:
		return notAnyMore()
	case c.Restricted && !slices.Contains(c.Projects, project):
		return notInProject(project)
	}
	return nil
}

// moveRights gives the rights in a project to the project's new name. If that is empty, it takes them away.
func (tx *transaction) moveRights(project, now string) {
	for _, c := range certificateTable.list(tx.Txn, primary) {
		if slices.Contains(c.Projects, project) {
			next := *c
			next.Projects = moved(c.Projects, project, now)
			certificateTable.put(tx, &next)
		}
	}
	for _, t := range tokenTable.list(tx.Txn, primary) {
		if t.Client != nil && t.Ended == "" && slices.Contains(t.Client.Projects, project) {
			next := t.Clone()
			grant := *t.Client
			grant.Projects = moved(grant.Projects, project, now)
			next.Client = &grant
			tokenTable.put(tx, next)
		}
	}
}

// moved returns a copy of names with now in place of project. If now is empty, project is left out.
func moved(names []string, project, now string) []string {
	out := []string{}
	for _, name := range names {
		switch {
		case name != project:
			out = append(out, name)
		case now != "":
			out = append(out, now)
		}
	}
	return out
}
