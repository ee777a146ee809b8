package doctor

import (
	"incusd/internal/base/collect"
	"incusd/internal/doctor/findings"
	"incusd/internal/state"
	"incusd/internal/workload/backups"
)

// addBackupCoverage adds the data that the backups leave out.
func addBackupCoverage(e *findings.Evidence, view *state.View) {
	e.Unscheduled = collect.Map(backups.Unprotected(view), view.DescribeRecord)
	if _, hasDefault := view.DefaultBackupRepository(); !hasDefault && len(view.BackupRepositories()) > 0 {
		e.NoDefault = view.BackupRepositories()[0].Name
	}
	for _, p := range backups.Subjects(view) {
		if disks := backups.OmittedDisks(view, p); len(disks) > 0 {
			e.Incomplete = append(e.Incomplete, findings.IncompleteBackups{Instance: view.DescribeRecord(p), Disks: disks})
		}
	}
}
