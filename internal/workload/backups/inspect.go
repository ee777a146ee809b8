package backups

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"incusd/internal/base/collect"
	"incusd/internal/host/restic"
	"incusd/internal/state"
)

// correctionsPerCommand keeps a command far below the size limit.
const correctionsPerCommand = 200

// An inspection is the result of comparing a repository with the backups that the cluster has recorded.
type inspection struct {
	// view is older than the list of backups.
	view *state.View
	// backups has those of this cluster's history in the order in which they were taken. incomplete has the remains of failed ones.
	backups, incomplete []*Backup
	// defects has a sentence for each existing subject whose latest backup is missing or has a defect.
	defects []string
	// lostDefects has those of the lost subjects, which no new backup can fix.
	lostDefects []string
	// vanished has the backups of the inventory that the repository lacks.
	vanished []vanishedBackup
}

// An inspected is an existing or lost subject. A lost one has only the ID, Project, Pool and Name of a Subject.
type inspected struct {
	state.Subject
	// origins and restoredAt are those of its state.Lineage.
	origins    []string
	restoredAt map[string]time.Time
	// loss is nil for an existing subject.
	loss *state.Loss
}

func (p inspected) String() string {
	switch {
	case p.loss == nil:
		return fmt.Sprintf("%s in project %q", p.Subject, p.Project)
	case p.loss.Instance == nil:
		return fmt.Sprintf("lost volume %q in project %q", p.Name, p.Project)
	}
	return fmt.Sprintf("lost instance %q in project %q", p.Name, p.Project)
}

// subjects returns the instances and volumes whose backups a restore may need.
func (in *inspection) subjects() (all []inspected) {
	for _, p := range Subjects(in.view) {
		all = append(all, inspected{Subject: p, origins: in.view.Origins(p.ID), restoredAt: in.view.RestoredAt(p.ID)})
	}
	for _, l := range in.view.Losses() {
		if !l.Settled {
			p := state.Subject{ID: l.ID, Project: l.Project, Pool: l.Pool, Name: l.Name}
			all = append(all, inspected{Subject: p, origins: l.Origins, restoredAt: l.RestoredAt, loss: l})
		}
	}
	return all
}

// inspect lists the repository, and corrects the recorded outcomes and the inventory. It treats the backups in deleted, whose IDs may
// be short, as gone on purpose.
func (w *window) inspect(ctx context.Context, deleted []string) (*inspection, error) {
	view, current, err := w.findWritable(ctx, w.repository.Ref()) // first, so that every recorded backup is in the list
	if err != nil {
		return nil, err
	}
	w.progress("listing backups")
	snapshots, err := w.cfg.Restic.Snapshots(ctx, open(current), restic.Filter{WithIncomplete: true})
	if err != nil {
		return nil, w.failure(err)
	}
	isListed := collect.Set(collect.Map(snapshots, func(s restic.Snapshot) string { return s.ID }))
	w.result.Misfits = collect.Filter(w.result.Misfits, func(m state.BackupMisfit) bool { return isListed[m.Snapshot] })
	r := *current
	r.Maintenance = w.result
	all := describeAll(view, &r, snapshots, w.cfg.Now())
	if isSuperseded(view, all) {
		return nil, w.yield(ctx, current)
	}
	in := &inspection{view: view}
	isDeleted := collect.Set(collect.Map(deleted, state.ShortBackupID))
	for _, b := range inOrderTaken(all) {
		switch {
		case b.Foreign, isDeleted[state.ShortBackupID(b.ID)]:
		case b.snapshot.Incomplete:
			in.incomplete = append(in.incomplete, b)
		default:
			in.backups = append(in.backups, b)
		}
	}
	if err := w.markDefaults(ctx, in.backups, time.Time{}); err != nil {
		return nil, err
	}
	corrections := in.compare(&r, deleted)
	if view.Has(state.FeatureBackupInventory) {
		changes := in.compareInventory(&r, snapshots, isDeleted)
		body := state.BackupInventoryUpdate{BackupRepositoryRef: r.Ref(), Vanished: len(in.vanished)}
		if err := w.updateInventory(ctx, body, changes); err != nil {
			return nil, err
		}
	}
	for batch := range slices.Chunk(corrections, correctionsPerCommand) {
		body := state.BackupCorrect{BackupRepositoryRef: r.Ref(), Corrections: batch}
		if err := w.cfg.ProposeWithin(ctx, storeTimeout, state.KindBackupCorrect, body, nil); err != nil {
			return nil, err
		}
	}
	return in, nil
}

// failure returns the error for one of restic, and records it if it reports damage.
func (w *window) failure(err error) error {
	if errors.Is(err, restic.ErrDamaged) {
		w.result.Damage = err.Error()
	}
	return repositoryError(err)
}

// histories returns the backups that contain each subject, in the order in which they were taken.
func (in *inspection) histories() map[string][]*Backup {
	histories := map[string][]*Backup{}
	for _, b := range in.backups {
		for _, id := range b.contents() {
			histories[id] = append(histories[id], b)
		}
	}
	return histories
}

// history returns the backups that count for a subject: those of its origins until their restore, and then its own.
func (p inspected) history(histories map[string][]*Backup) (history []*Backup) {
	for _, origin := range slices.Backward(p.origins) {
		for _, b := range histories[origin] {
			if !isAfterRestore(b, origin, p.restoredAt) {
				history = append(history, b)
			}
		}
	}
	return append(history, histories[p.ID]...)
}

// isAfterRestore reports whether a backup of an origin is later than the restore of that origin; see state.Lineage.
func isAfterRestore(b *Backup, origin string, restoredAt map[string]time.Time) bool {
	at, isBounded := restoredAt[origin]
	return isBounded && b.CreatedAt.After(at)
}

// compare sets the defects, and returns the corrections of the outcomes of all subjects and of the cluster state.
func (in *inspection) compare(r *state.BackupRepository, deleted []string) (corrections []state.BackupCorrection) {
	histories := in.histories()
	correct := func(subject string, recorded, actual state.BackupOutcome) {
		if actual.Snapshot != recorded.Snapshot || actual.Defect != recorded.Defect {
			corrections = append(corrections, state.BackupCorrection{Subject: subject, Expect: recorded.Snapshot, Latest: actual})
		}
	}
	actual := actualOutcome(r.Cluster, histories[in.view.Cluster().BackupOrigin], deleted, true)
	correct("", r.Cluster, actual)
	if actual.Defect != "" {
		in.defects = append(in.defects, "the cluster state: "+actual.Defect)
	}
	for _, p := range in.subjects() {
		status, _ := in.view.BackupStatus(p.ID)
		recorded := status.In(r.Name)
		if p.loss != nil {
			recorded = p.loss.Backups[r.ID]
		}
		actual := actualOutcome(recorded, p.history(histories), deleted, isScheduled(status) && status.Repository == r.Name)
		correct(p.ID, recorded, actual)
		switch {
		case actual.Defect == "", state.ExcludesBackups(p.Config):
		case p.loss != nil:
			in.lostDefects = append(in.lostDefects, fmt.Sprintf("the %s: %s", p, actual.Defect))
		default:
			in.defects = append(in.defects, fmt.Sprintf("the %s: %s", p, actual.Defect))
		}
	}
	return corrections
}

// actualOutcome returns what should be recorded for a subject: its default backup, and what is wrong with a later one. A deletion on
// request is a defect only if it leaves a subject that needs a backup without any.
func actualOutcome(recorded state.BackupOutcome, history []*Backup, deleted []string, needsBackup bool) (actual state.BackupOutcome) {
	for _, b := range history {
		actual.Defect = fmt.Sprintf("the backup %.8s is %s", b.ID, b.Defect)
		if b.Defect == "" {
			actual = state.BackupOutcome{Snapshot: b.ID, Time: b.CreatedAt, Bytes: b.Size}
		}
	}
	if actual.Snapshot == recorded.Snapshot {
		actual.Time = recorded.Time
	}
	isRecorded := func(b *Backup) bool { return b.ID == recorded.Snapshot || b.snapshot.Original == recorded.Snapshot }
	switch {
	case actual.Defect != "":
	case actual.Snapshot == recorded.Snapshot: // an earlier defect lasts until there is a new backup
		actual.Defect = recorded.Defect
	case recorded.Snapshot == "", slices.ContainsFunc(history, isRecorded), actual.Time.After(recorded.Time):
	case !slices.Contains(deleted, recorded.Snapshot):
		actual.Defect = fmt.Sprintf("the backup %.8s of %s is missing", recorded.Snapshot, recorded.Time.Format(time.RFC3339))
	case actual.Snapshot == "" && needsBackup:
		actual.Defect = "the last backup was deleted"
	}
	return actual
}
