// Package backups keeps backups of instances, custom volumes, images and the cluster state in restic repositories, and restores them.
//
// The repository is the authority for the list of backups. The cluster state has the repositories, an inventory of the backups'
// IDs, and the latest result of each subject, which is an instance or a custom volume. A subject's owner takes its backups, and an
// image's first online holder takes that image's. One member, the coordinator, backs up the cluster state, maintains the
// repositories, and raises the warnings.
//
// Invariants:
//
//   - Only adding a repository initializes one. A missing repository fails every other call.
//   - A backup is deleted only on request or by a retention policy, and only if this cluster has written it. A missing row deletes
//     nothing, and neither does a run that has found damage, or a member whose clock disagrees with the others.
//   - Nothing is deleted before the repository has passed a check, and the last backup of an existing subject never expires.
//   - The default retention deletes only what the default schedule has taken since the repository was added.
//   - A backup leaves the inventory before it is deleted, so an interrupted deletion is never taken for a loss.
//   - A backup with a defect is never a default, and does not count for the retention. markDefaults marks the defaults of one
//     repository, and package backupchoice chooses among repositories and origins.
//   - Of the clusters that descend from one origin, only the one with the latest epoch writes to a repository.
//   - A paused repository is only read, except by the request that resumes it.
//   - The content of a backup is untrusted: a restore validates it like an imported archive. Its tags are written by the daemon, and
//     decide who may see it.
//   - A restore writes new volumes, and switches to them when they are complete.
//   - A restore finds existing instances and volumes by their IDs and lineages. It neither attaches nor overwrites one that merely has
//     the same name, unless the request names its ID.
//
// The package knows nothing of HTTP.
package backups
