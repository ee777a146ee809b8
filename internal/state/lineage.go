package state

import (
	"maps"
	"slices"
	"time"

	"incusd/api"
	"incusd/internal/base/collect"
)

// maxOrigins bounds the origins of one instance or custom volume. The oldest are forgotten first.
const maxOrigins = 8

// A Lineage says which instances or custom volumes a restored one continues. A restore gives what it creates a new ID, because a
// server that returns may still have data under the former ID. The backups of an origin until the restore count as those of the subject.
type Lineage struct {
	Subject string `json:"subject"`
	// Origins has subject IDs, the latest first.
	Origins []string `json:"origins"`
	// RestoredAt has, by origin, when its data were restored. The origin may have lived on in another cluster or project, so its later
	// backups have other data than the subject. An origin that was lost before the restore may have no entry.
	RestoredAt map[string]time.Time `json:"restored_at,omitempty"`
}

var lineageTable = &table[Lineage]{
	name:  "lineage",
	topic: topicOther,
	indexes: []index[Lineage]{
		{name: primary, key: func(l *Lineage) string { return l.Subject }},
		{name: "origin", keys: func(l *Lineage) []string { return l.Origins }},
	},
}

// Origins returns the IDs of the instances or custom volumes that the subject was restored from.
func (v *View) Origins(subject string) []string {
	if l, ok := lineageTable.get(v.txn, primary, subject); ok {
		return l.Origins
	}
	return nil
}

// RestoredAt returns Lineage.RestoredAt of a subject.
func (v *View) RestoredAt(subject string) map[string]time.Time {
	if l, ok := lineageTable.get(v.txn, primary, subject); ok {
		return l.RestoredAt
	}
	return nil
}

// FindByOrigin returns the instance or custom volume of a project that has an ID, or else the one that was restored from that ID.
// It may be incomplete, but is not being deleted.
func (v *View) FindByOrigin(project, id string) (Subject, bool) {
	restored := collect.Map(lineageTable.list(v.txn, "origin", id), func(l *Lineage) string { return l.Subject })
	for _, candidate := range append([]string{id}, restored...) {
		if p, ok := v.Subject(candidate); ok && p.Project == project && !p.isDeleting() {
			return p, true
		}
	}
	return Subject{}, false
}

func (p Subject) isDeleting() bool {
	return p.Instance != nil && p.Instance.Phase == InstanceDeleting || p.Volume != nil && p.Volume.Deleting
}

const KindLineageAdd = "lineage.add"

var lineageCommands = []command{
	declare(KindLineageAdd, applyLineageAdd,
		requireProject(func(tx *readTx, b *LineageAdd) string { return tx.projectOfSubject(b.Subject) })),
}

// LineageAdd is the body of "lineage.add": Subject is restored from a backup of Origin. It is rejected with Conflict if the project
// has Origin, or another subject that was restored from it. So only one of two concurrent restores succeeds.
type LineageAdd struct {
	Subject string `json:"subject"`
	Origin  string `json:"origin"`
	// BackupTime is the date of that backup. It stands for the time of the restore if the proposer's clock is behind it.
	BackupTime time.Time `json:"backup_time,omitzero"`
	// Diverged says that Origin has lived on in another project. Only its backups until BackupTime then count for Subject.
	Diverged bool `json:"diverged,omitempty"`
}

func applyLineageAdd(tx *transaction, b *LineageAdd) (any, error) {
	if err := checkKey("subject ID", b.Origin); err != nil {
		return nil, err
	}
	view := tx.view()
	p, ok := view.Subject(b.Subject)
	if !ok {
		return nil, api.Errorf(api.NotFound, "The instance or volume no longer exists")
	}
	if other, ok := view.FindByOrigin(p.Project, b.Origin); ok && other.ID != p.ID {
		return nil, api.Errorf(api.Conflict, "The backup has been restored meanwhile, as the %s", other).
			WithHint("for a second one, restore a copy with --as NAME")
	}
	origins := []string{b.Origin}
	restoredAt := map[string]time.Time{}
	maps.Copy(restoredAt, view.RestoredAt(p.ID))
	if l, ok := view.LossFor(p.Project, b.Origin); ok && l.Project == p.Project {
		origins = collect.Union(origins, l.ids()...)
		maps.Copy(restoredAt, l.RestoredAt)
	}
	cutoff, isInherited := restoredAt[b.Origin]
	if !isInherited && !b.Diverged {
		cutoff = tx.now
	}
	restoredAt[b.Origin] = slices.MaxFunc([]time.Time{cutoff, b.BackupTime}, time.Time.Compare)
	origins = collect.Union(origins, view.Origins(p.ID)...)
	origins = slices.Clip(origins[:min(len(origins), maxOrigins)])
	maps.DeleteFunc(restoredAt, func(id string, _ time.Time) bool { return !slices.Contains(origins, id) })
	lineageTable.put(tx, &Lineage{Subject: p.ID, Origins: origins, RestoredAt: restoredAt})
	tx.followLineage(p.ID, p)
	return nil, nil
}

// followLineage updates the rows that depend on an instance or volume that a command has changed. p is the zero value if it is gone.
// A complete subject ends the loss of its origins, which therefore stay deleted if the subject is deleted later.
func (tx *transaction) followLineage(id string, p Subject) {
	l, ok := lineageTable.get(tx.Txn, primary, id)
	switch {
	case !ok:
	case p.ID == "":
		lineageTable.drop(tx, l)
	case p.Ready:
		for _, origin := range l.Origins {
			if loss, isLost := tx.view().LossFor(p.Project, origin); !isLost {
				tx.settleLoss(origin)
			} else if loss.Project == p.Project {
				tx.settleLoss(loss.ID)
			}
		}
	}
}
