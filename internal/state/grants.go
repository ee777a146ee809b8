package state

import (
	"slices"

	"incusd/api"
)

// Certificates and certificate add tokens grant access to projects by name. The functions below ensure that a name
// never comes to refer to a different project from the one that the administrator meant.

// knownProjects returns names in order, without duplicates. It rejects unknown names: a client would silently gain
// access to a later project of that name.
func (tx *readTx) knownProjects(names []string) ([]string, error) {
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

// checkProjectAccess rejects a change by a client without access to the project. It is the rule of command version 1;
// since version 2, authorize decides instead.
func (tx *readTx) checkProjectAccess(project string) error {
	by := tx.cmd.Requestor
	if tx.has(featureAuthorization) || by == nil || by.Protocol != "tls" {
		return nil
	}
	c, ok := certificateTable.get(tx.Txn, primary, by.Username)
	switch {
	case !ok:
		return errNotAuthorized()
	case c.Restricted && !slices.Contains(c.Projects, project):
		return errProjectForbidden(project)
	}
	return nil
}

// moveGrants moves the grants for a project to its new name or, if that is empty, revokes them.
func (tx *transaction) moveGrants(project, now string) {
	for _, c := range certificateTable.list(tx.Txn, primary) {
		if slices.Contains(c.Projects, project) {
			next := *c
			next.Projects = moved(c.Projects, project, now)
			certificateTable.put(tx, &next)
			if now == "" {
				tx.countRevocation(true)
			}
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
