package backups

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strconv"
	"time"

	"incusd/api"
	"incusd/internal/base/collect"
	"incusd/internal/host/restic"
	"incusd/internal/state"
)

// A rebuild and a quorum recovery each create a second cluster with the same instances, while the first one may still exist. This
// file decides which of them writes to a repository. The clusters share nothing but the repository, so all facts are in its tags.

// An epoch is the period in which one cluster writes the backups of an origin to a repository. The first cluster has the epoch 0.
// A cluster that claims a repository begins a higher epoch than any in it, and all others stop when they see it.
type epoch struct {
	number int
	// writer identifies the cluster; see writersOf.
	writer string
	// ancestors has the clusters whose history this one continues, oldest first.
	ancestors []ancestor
}

// An ancestor is a cluster whose backups belong to the history of a later one, if they precede its claim.
type ancestor struct {
	writer string
	// serial is that of the claim. until is its time, which decides only for backups without a serial: a clock may be wrong.
	serial int64
	until  time.Time
}

func (a ancestor) includes(b *Backup) bool {
	if b.epoch.writer != a.writer {
		return false
	}
	if b.hasSerial {
		return b.serial < a.serial
	}
	return !b.CreatedAt.After(a.until)
}

// maxAncestors bounds the tags of a backup. The backups of earlier ancestors count as diverged.
const maxAncestors = 32

func (e epoch) compare(other epoch) int {
	return cmp.Or(cmp.Compare(e.number, other.number), cmp.Compare(e.writer, other.writer))
}

// includes reports whether a backup of the same origin belongs to the epoch's history.
func (e epoch) includes(b *Backup) bool {
	return b.epoch.writer == e.writer || slices.ContainsFunc(e.ancestors, func(a ancestor) bool { return a.includes(b) })
}

// writersOf returns the IDs under which a cluster has written, the current one last. A rebuilt cluster has a new ID and no recoveries.
// The ID of a cluster that was never rebuilt is its origin.
func writersOf(view *state.View) []string {
	return append([]string{view.Cluster().ID}, collect.Map(view.Recoveries(), func(r *state.Recovery) string { return r.ID })...)
}

// latestEpoch returns the highest epoch of an origin's backups.
func latestEpoch(backups []*Backup, origin string) epoch {
	latest := epoch{writer: origin}
	for _, b := range backups {
		if b.origin == origin && b.epoch.compare(latest) > 0 {
			latest = b.epoch
		}
	}
	return latest
}

// ownEpoch returns the epoch whose history is that of a cluster with the given writers. A cluster that has not written yet, such as a
// rebuilt one before it is resumed, has the history of the latest epoch. Of the writers, only the last one with backups counts: the
// cluster that it was recovered from may still exist, and may have begun later epochs under an earlier ID.
func ownEpoch(backups []*Backup, origin string, writers []string) epoch {
	for _, writer := range slices.Backward(writers) {
		if own := collect.Filter(backups, func(b *Backup) bool { return b.origin == origin && b.epoch.writer == writer }); len(own) > 0 {
			return latestEpoch(own, origin)
		}
	}
	if slices.Contains(writers, origin) {
		return epoch{writer: origin}
	}
	latest := latestEpoch(backups, origin)
	for n, a := range slices.Backward(latest.ancestors) {
		if slices.Contains(writers, a.writer) { // the successor's retention has deleted all backups of this cluster
			return epoch{writer: a.writer, ancestors: latest.ancestors[:n]}
		}
	}
	return latest
}

// isSuperseded reports whether another cluster has claimed the repository.
func isSuperseded(view *state.View, backups []*Backup) bool {
	origin, writers := view.Cluster().BackupOrigin, writersOf(view)
	latest := latestEpoch(backups, origin)
	isOwn := slices.Contains(writers, latest.writer) && ownEpoch(backups, origin, writers).writer == latest.writer
	return latest.number > 0 && !isOwn
}

// nextEpoch returns the epoch of this cluster's next backup. That is a new one unless the cluster has the latest epoch.
func nextEpoch(view *state.View, backups []*Backup, now time.Time) epoch {
	origin, writers := view.Cluster().BackupOrigin, writersOf(view)
	self := writers[len(writers)-1]
	latest, own := latestEpoch(backups, origin), ownEpoch(backups, origin, writers)
	if latest.writer == self {
		return latest
	}
	next := epoch{number: latest.number + 1, writer: self, ancestors: own.ancestors}
	if own.writer == self {
		return next
	}
	until := now
	for _, b := range backups {
		if b.epoch.writer == own.writer && b.CreatedAt.After(until) && !isInFuture(b, now) { // its clock may have been slightly ahead
			until = b.CreatedAt
		}
	}
	previous := ancestor{writer: own.writer, serial: nextSerial(backups, now), until: until.Truncate(time.Second).Add(time.Second)}
	all := append(slices.Clone(own.ancestors), previous)
	next.ancestors = all[max(len(all)-maxAncestors, 0):]
	return next
}

// nextSerial returns a number above those of all backups, so that their order does not depend on any clock. It begins at the time,
// so that it also exceeds those of backups that are missing for a while.
func nextSerial(backups []*Backup, now time.Time) int64 {
	serial := now.Unix()
	for _, b := range backups {
		serial = max(serial, b.serial+1)
	}
	return serial
}

// historyTags returns the tags that place a new backup in the history of a repository. Only with claim does it continue where
// another cluster has superseded this one.
func (s *Service) historyTags(ctx context.Context, r *state.BackupRepository, claim bool) ([]string, error) {
	snapshots, err := s.cfg.Restic.Snapshots(ctx, open(r), restic.Filter{})
	if err != nil && !errors.Is(err, restic.ErrDamaged) { // a damaged snapshot does not prevent new ones
		return nil, repositoryError(err)
	}
	view, backups, now := s.cfg.Store.Local().View, parseSnapshots(snapshots), s.cfg.Now()
	if isSuperseded(view, backups) && !claim {
		return nil, s.yield(ctx, r)
	}
	tags := nextEpoch(view, backups, now).tags(view.Cluster().BackupOrigin)
	return append(tags, tag(tagSerial, strconv.FormatInt(nextSerial(backups, now), 10))), nil
}

// yield pauses a repository that another cluster has claimed, and returns the error that says so.
func (s *Service) yield(ctx context.Context, r *state.BackupRepository) error {
	ctx, cancel := context.WithTimeout(ctx, storeTimeout)
	defer cancel()
	if err := s.update(ctx, r, state.BackupRepositoryUpdate{Paused: new(true), Superseded: true}, nil); err != nil {
		s.cfg.Log.Warn("cannot pause a backup repository that another cluster uses", "repository", r.Name, "err", err)
	}
	return api.Errorf(api.Conflict, "A cluster that was rebuilt or recovered from this one uses the backup repository %q", r.Name).
		WithHint("shut this cluster down; or shut the other one down, and run: incus backup repo resume %s", r.Name)
}
