package findings

import (
	"fmt"
	"strings"

	"incusd/api"
)

// IncompleteBackups names the disks of an instance whose host paths its backups lack.
type IncompleteBackups struct {
	Instance api.RecordWithoutData
	Disks    []string
}

// backups reports the open warnings about backup repositories, and about the backups of instances and volumes. It also
// names the data that no backup has.
func (d *diagnosis) backups() {
	d.repeatWarnings(BackupRepository, Member{}, withStep("", "See incus backup repo list, and docs/how-to/backups.md"))
	d.repeatWarnings(BackupFailing, Member{}, func(w Warning) (cause, next string) {
		return w.Message + " (project " + w.Project + ")",
			"Fix the cause, and take a backup with incus backup create; see incus backup status --all-projects"
	})
	d.unscheduledBackups()
	for _, x := range d.Incomplete {
		d.add(api.SeverityWarning, BackupIncomplete, nil,
			fmt.Sprintf("The backups of the %s are incomplete: they lack the host path of the disk %s", x.Instance, strings.Join(x.Disks, ", ")),
			fmt.Sprintf("Move the data into a volume; or back them up on the host, and run: incus config device set %s %s %s=true%s",
				x.Instance.Name, x.Disks[0], api.BackupsExclude, api.ProjectFlag(x.Instance.Project)))
	}
}

func (d *diagnosis) unscheduledBackups() {
	makeDefault := "To back up everything that is not excluded, run: incus backup repo default " + d.NoDefault
	switch {
	case len(d.Unscheduled) > 0 && d.NoDefault != "":
		d.add(api.SeverityWarning, BackupUnscheduled, nil, "No schedule backs up "+listRecords(d.Unscheduled), makeDefault)
	case len(d.Unscheduled) > 0:
		d.add(api.SeverityWarning, BackupUnscheduled, nil, "No schedule backs up "+listRecords(d.Unscheduled),
			"Unset backups.schedule on each or on its profile, or set backups.exclude=true; see incus backup status --all-projects")
	case d.NoDefault != "":
		d.add(api.SeverityNotice, BackupUnscheduled, nil,
			"No backup repository is the default, so images and new instances and volumes get no scheduled backups", makeDefault)
	}
}
