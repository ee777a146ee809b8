package state

const restrictedBackups = "restricted.backups"

// PermitBackup checks that a project allows exports and stored backups. No command checks it again, because they are not
// replicated.
func (v *View) PermitBackup(project string) error {
	if p, ok := v.Project(project); ok && p.restricted() && p.Config[restrictedBackups] != allow {
		return forbidden("Project %q doesn't allow for backup creation", project).
			WithHint("an administrator can allow it: incus project set %s %s=allow", project, restrictedBackups)
	}
	return nil
}
