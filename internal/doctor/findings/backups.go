package findings

import "incusd/api"

// backups reports the open warnings about backup repositories, and about the backups of instances and volumes. It also
// names those that have no schedule.
func (d *diagnosis) backups() {
	for _, message := range d.BackupRepositories {
		d.add(api.SeverityWarning, BackupRepository, nil, message, "See incus backup repo list, and docs/how-to/backups.md")
	}
	for _, message := range d.Backups {
		d.add(api.SeverityWarning, BackupFailing, nil, message,
			"Fix the cause, and take a backup with incus backup create; see incus backup status --all-projects")
	}
	if len(d.Unscheduled) > 0 {
		d.add(api.SeverityWarning, BackupUnscheduled, nil, "No schedule backs up "+listRecords(d.Unscheduled),
			"Set backups.repository and backups.schedule on each or on its profile, or set backups.exclude=true; "+
				"see incus backup status --all-projects")
	}
}
