// Package backupchoice chooses the backup that restores an instance or a custom volume when the user names none.
//
// The server's plan of missing subjects and the client's commands that take a name both call Default, so they choose the same backup.
// The choice rests only on fields of the REST API. Within one repository it follows DefaultFor, because only the server knows the
// order in which the backups were taken. The web page repeats the preferences for a deleted subject, in its defaultBackup.
package backupchoice

import (
	"slices"

	"incusd/api"
)

// A Version is a subject, which is an instance or a custom volume, as one backup has it.
type Version interface {
	Backup() *api.OffsiteBackup
	// SubjectID is that of the backup, or of one of its volumes.
	SubjectID() string
}

// Default returns the version to restore. It has a defect only if all versions of the subject and its origins have one.
//
// versions has the oldest first, and must not be empty. lineage has the ID of the wanted subject, followed by those of its origins,
// the nearest first. If none of these has a version, the wanted subject is the one with the latest backup, preferably of this cluster.
func Default[V Version](versions []V, lineage []string) V {
	isInLineage := func(v V) bool { return slices.Contains(lineage, v.SubjectID()) }
	if !slices.ContainsFunc(versions, isInLineage) {
		lineage = []string{latestSubject(versions)}
	}
	versions = prefer(versions, isInLineage)
	versions = prefer(versions, func(v V) bool { return v.Backup().Defect == "" })
	// What another cluster has of the subject itself is that cluster's own history. An origin may well be foreign.
	versions = prefer(versions, func(v V) bool { return !v.Backup().Foreign || v.SubjectID() != lineage[0] })
	for _, id := range lineage { // the first ID with a version excludes the others
		versions = prefer(versions, func(v V) bool { return v.SubjectID() == id })
	}
	versions = prefer(versions, func(v V) bool { return !v.Backup().Foreign })
	versions = prefer(versions, func(v V) bool { return slices.Contains(v.Backup().DefaultFor, v.SubjectID()) })
	// An old cluster that has returned still writes to a repository that this cluster has not claimed.
	versions = prefer(versions, func(v V) bool { return !v.Backup().Predecessor })
	return versions[len(versions)-1]
}

// latestSubject returns the ID of the subject that was backed up last. A backup with a defect counts unless its date is wrong, so
// that a defect never leads to the data of another subject.
func latestSubject[V Version](versions []V) string {
	versions = prefer(versions, func(v V) bool { return !v.Backup().Foreign })
	versions = prefer(versions, func(v V) bool { return v.Backup().Defect != api.BackupInFuture })
	return versions[len(versions)-1].SubjectID()
}

// prefer returns the versions that meet a condition, or all if none does.
func prefer[V any](versions []V, isPreferred func(V) bool) []V {
	if !slices.ContainsFunc(versions, isPreferred) {
		return versions
	}
	return slices.DeleteFunc(slices.Clone(versions), func(v V) bool { return !isPreferred(v) })
}
