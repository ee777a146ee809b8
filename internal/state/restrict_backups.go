package state

import (
	"slices"

	"incusd/api"
)

const restrictedBackups = "restricted.backups"

// PermitBackup checks that a project allows exports, stored backups, and its clients' requests for backups in repositories. No command
// checks those again, because they are not replicated.
func (v *View) PermitBackup(project string) error {
	if p, ok := v.Project(project); ok && p.restricted() && p.Config[restrictedBackups] != allow {
		return forbidden("Project %q doesn't allow for backup creation", project).
			WithHint("an administrator can allow it: incus project set %s %s=allow", project, restrictedBackups)
	}
	return nil
}

// checkTenantBackups rejects a command by which a restricted client schedules backups in a project that forbids them.
func (tx *transaction) checkTenantBackups() error {
	if tx.cmd.Requestor == nil || !tx.has(FeatureDefaultBackups) {
		return nil
	}
	client := tx.principal().certificate
	if client == nil {
		return nil
	}
	for _, project := range client.Projects {
		refusal := tx.view().PermitBackup(project)
		if refusal == nil {
			continue
		}
		for _, p := range profilesIn(tx.Txn, project) {
			if tx.hasNewBackupKeys(project, p.Config) {
				return refusal
			}
		}
		for _, id := range distinct(tx.parents) {
			if p, _ := subjectByID(tx.Txn, id); p.Project == project && tx.hasNewBackupKeys(project, p.Config) {
				return refusal
			}
		}
	}
	return nil
}

// hasNewBackupKeys reports whether a configuration has a schedule or a repository that nothing in its project had before the command.
// A copy may thus keep the keys that an administrator has set, and a new volume may get the defaults of its pool.
func (tx *transaction) hasNewBackupKeys(project string, config map[string]string) bool {
	return slices.ContainsFunc([]string{api.BackupsRepository, api.BackupsSchedule}, func(key string) bool {
		value := config[key]
		if value == "" {
			return false
		}
		inProfile := func(p *Profile) bool { return p.Config[key] == value }
		inInstance := func(i *Instance) bool { return i.Config[key] == value }
		inVolume := func(e *Entity) bool { return e.Project == project && e.Config[key] == value }
		inPool := func(e *Entity) bool { return e.Config["volume."+key] == value }
		return !slices.ContainsFunc(profilesIn(tx.before, ownerOf(tx.before, project, ProjectFeatureProfiles)), inProfile) &&
			!slices.ContainsFunc(instancesIn(tx.before, project), inInstance) &&
			!slices.ContainsFunc(entitiesOf(tx.before, EntityPool), inPool) &&
			!slices.ContainsFunc(entitiesOf(tx.before, EntityVolume), inVolume)
	})
}
