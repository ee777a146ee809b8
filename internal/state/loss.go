package state

import (
	"maps"
	"slices"
	"time"

	"incusd/api"
	"incusd/internal/base/collect"
)

// A repository keeps the backups of deleted instances and volumes, so a backup without a row does not show that anything is missing.
// This file records which rows have gone without a request to delete them.

// MaxLosses bounds the losses. Settled ones are evicted first, and then the oldest.
const MaxLosses = MaxInstances + MaxVolumes

// A Loss is an instance or a custom volume whose row was dropped with its member.
type Loss struct {
	// Seq orders the losses, from 1.
	Seq uint64 `json:"seq"`
	// ID is the subject's, and Origins and RestoredAt are those of its Lineage.
	ID         string               `json:"id"`
	Origins    []string             `json:"origins,omitempty"`
	RestoredAt map[string]time.Time `json:"restored_at,omitempty"`
	// Settled says that the subject was restored, recovered or dismissed, or is in a restored cluster state. The fields below are then
	// empty. The row stays, because a loss can also be inferred from the time of a backup; see Cluster.Gap and Removed.Accounted.
	// The ID of a settled row can also be the BackupTag of a deleted project.
	Settled bool   `json:"settled,omitempty"`
	Project string `json:"project,omitempty"`
	// Pool is that of the volume, or of the instance's root disk.
	Pool string `json:"pool,omitempty"`
	Name string `json:"name,omitempty"`
	// MemberName is the name that its member had.
	MemberName string `json:"member_name,omitempty"`
	// Repository is the value of backups.repository.
	Repository string `json:"repository,omitempty"`
	// LastBackup is the recorded time of its latest backup, by which a restore notices that this backup has disappeared.
	LastBackup time.Time `json:"last_backup,omitzero"`
	// Backups has its latest backup by the ID of the repository, for verifications.
	Backups map[string]BackupOutcome `json:"backups,omitempty"`
	// Instance is nil for a volume.
	Instance *LostInstance `json:"instance,omitempty"`
}

// A LostInstance has what the choice of a new member needs, and what may have changed since the instance's latest backup.
type LostInstance struct {
	Architecture string   `json:"architecture"`
	Profiles     []string `json:"profiles,omitempty"`
	// Config has only the keys that affect placement.
	Config  map[string]string `json:"config,omitempty"`
	Running bool              `json:"running,omitempty"`
	// Volumes has the IDs of the attached custom volumes.
	Volumes []string `json:"volumes,omitempty"`
}

func (l *Loss) ids() []string { return collect.Union([]string{l.ID}, l.Origins...) }

// A Gap is the part of a cluster's history that a restore has lost: from the backup of the state to its restore.
type Gap struct {
	From time.Time `json:"from"`
	To   time.Time `json:"to"`
}

// Contains reports whether a time is in the gap.
func (g Gap) Contains(t time.Time) bool { return t.After(g.From) && t.Before(g.To) }

var lossTable = &table[Loss]{
	name:  "loss",
	topic: topicOther,
	indexes: []index[Loss]{
		{name: primary, key: func(l *Loss) string { return ordered(l.Seq) }},
		{name: "subject", keys: (*Loss).ids},
		{name: "settled", key: func(l *Loss) string { return keyIf(l.Settled, ordered(l.Seq)) }},
	},
	limit:   MaxLosses,
	member:  retain[Loss](), // the member is gone already
	project: custom[Loss]("moveLosses"),
}

// Losses returns all losses, also the settled ones, the oldest first.
func (v *View) Losses() []*Loss { return lossTable.list(v.txn, primary) }

// Loss returns the unsettled loss of the subject that has an ID, or was restored from it.
func (v *View) Loss(id string) (*Loss, bool) {
	if l, ok := v.findLoss(id, func(l *Loss) bool { return l.ID == id }); ok {
		return l, true
	}
	return v.findLoss(id, func(*Loss) bool { return true })
}

// LossFor is Loss, but prefers the loss in a project. Several projects may have restored the same subject.
func (v *View) LossFor(project, id string) (*Loss, bool) {
	if l, ok := v.findLoss(id, func(l *Loss) bool { return l.Project == project }); ok {
		return l, true
	}
	return v.Loss(id)
}

func (v *View) findLoss(id string, matches func(*Loss) bool) (*Loss, bool) {
	return collect.Find(lossTable.list(v.txn, "subject", id), func(l *Loss) bool { return !l.Settled && matches(l) })
}

// recordLosses records the complete instances and custom volumes of a member, whose rows the caller then drops. It returns the value
// of Removed.Accounted.
func (tx *transaction) recordLosses(member, name string) bool {
	if !tx.has(featureLostData) {
		return false
	}
	add := func(id string, instance *LostInstance) {
		p, _ := subjectByID(tx.Txn, id)
		loss := &Loss{
			ID: id, Origins: tx.view().Origins(id), Project: p.Project, Pool: p.Pool, Name: p.Name, MemberName: name,
			Repository: p.Config[api.BackupsRepository], Instance: instance, RestoredAt: tx.view().RestoredAt(id),
		}
		if status, ok := tx.view().BackupStatus(id); ok {
			loss.LastBackup = status.LastBackup()
			for _, r := range tx.view().BackupRepositories() {
				if latest := status.In(r.Name); latest.Snapshot+latest.Defect != "" {
					collect.Put(&loss.Backups, r.ID, BackupOutcome{}.withLatest(latest))
				}
			}
		}
		tx.addLoss(loss)
	}
	for _, e := range entitiesOf(tx.Txn, EntityVolume) {
		if e.Home() == member && !e.Deleting && !e.Filling {
			add(e.ID, nil)
		}
	}
	for _, i := range instanceTable.list(tx.Txn, "member", member) {
		if i.Phase == InstanceCreated {
			add(i.ID, tx.describeLost(i))
		}
	}
	return true
}

func (tx *readTx) describeLost(i *Instance) *LostInstance {
	all := expanded(tx.Txn, i)
	lost := &LostInstance{Architecture: i.Architecture, Profiles: i.Profiles, Running: i.Running}
	for _, key := range []string{PlacementGroupKey, ClusterGroupKey, "limits.memory"} {
		if value := all.Config[key]; value != "" {
			collect.Put(&lost.Config, key, value)
		}
	}
	for _, v := range attachedVolumes(tx.Txn, i, all.Devices) {
		lost.Volumes = append(lost.Volumes, v.Parent)
	}
	return lost
}

// addLoss numbers and stores l, in place of an earlier loss of its subject.
func (tx *transaction) addLoss(l *Loss) {
	l.Seq = 1
	if last, ok := lossTable.edge(tx.Txn, primary, true); ok {
		l.Seq = last.Seq + 1
	}
	for _, old := range lossTable.list(tx.Txn, "subject", l.ID) {
		if old.ID == l.ID {
			lossTable.drop(tx, old)
		}
	}
	lossTable.put(tx, l)
	if !lossTable.isOverfull(tx.counts) {
		return
	}
	evicted, ok := lossTable.edge(tx.Txn, "settled", false)
	if !ok {
		evicted, _ = lossTable.edge(tx.Txn, primary, false)
	}
	lossTable.drop(tx, evicted)
}

// settleLoss records that the subject with an ID is not missing, whether or not its loss was recorded.
func (tx *transaction) settleLoss(id string) {
	if !tx.has(featureLostData) {
		return
	}
	known := lossTable.list(tx.Txn, "subject", id)
	if len(known) == 0 {
		tx.addLoss(&Loss{ID: id, Settled: true})
	}
	own, _ := tx.view().Loss(id)
	for _, l := range known {
		if !l.Settled && l.Project == own.Project {
			lossTable.put(tx, &Loss{Seq: l.Seq, ID: l.ID, Origins: l.Origins, Settled: true})
		}
	}
}

// settleRestored records that a restored state has its complete instances and custom volumes. Once such a subject is deleted, its
// backups in the Gap would otherwise show a subject that is newer than the state. A later loss replaces the settled row.
func (tx *transaction) settleRestored() {
	for _, e := range entitiesOf(tx.Txn, EntityVolume) {
		if !e.Filling {
			tx.addLoss(&Loss{ID: e.ID, Settled: true})
		}
	}
	for _, i := range instanceTable.list(tx.Txn, primary) {
		if i.Phase != InstanceCreating {
			tx.addLoss(&Loss{ID: i.ID, Settled: true})
		}
	}
}

// settleProject records that the backups which a deleted project has in the Gap show nothing that is missing.
func (tx *transaction) settleProject(p *Project) {
	if p.BackupTag != "" && !clusterOf(tx.Txn).Gap.To.IsZero() {
		tx.settleLoss(p.BackupTag)
	}
}

// moveLosses follows the renaming of a project. If to is empty, the project was deleted, which gives up what it has lost.
func (tx *transaction) moveLosses(from, to string) {
	for _, l := range slices.DeleteFunc(lossTable.list(tx.Txn, primary), func(l *Loss) bool { return l.Project != from }) {
		if to == "" {
			tx.settleLoss(l.ID)
			continue
		}
		next := *l
		next.Project = to
		lossTable.put(tx, &next)
	}
}

// renameForLosses renames a profile in the lost instances that had it.
func (tx *transaction) renameForLosses(p *Profile, name string) {
	for _, l := range lossTable.list(tx.Txn, primary) {
		if l.Instance == nil || ownerOf(tx.Txn, l.Project, ProjectFeatureProfiles) != p.Project {
			continue
		}
		if n := slices.Index(l.Instance.Profiles, p.Name); n >= 0 {
			profiles := slices.Clone(l.Instance.Profiles)
			profiles[n] = name
			next, instance := *l, *l.Instance
			instance.Profiles = collect.Union(nil, profiles...) // the list may have a deleted profile of the new name
			next.Instance = &instance
			lossTable.put(tx, &next)
		}
	}
}

// correctLostBackup applies a correction if its subject is lost.
func (tx *transaction) correctLostBackup(r *BackupRepository, c BackupCorrection) {
	for _, l := range lossTable.list(tx.Txn, "subject", c.Subject) {
		if l.ID == c.Subject && !l.Settled && l.Backups[r.ID].Snapshot == c.Expect {
			next := *l
			next.Backups = maps.Clone(l.Backups)
			collect.Put(&next.Backups, r.ID, BackupOutcome{}.withLatest(c.Latest))
			lossTable.put(tx, &next)
		}
	}
}

const KindLossDismiss = "loss.dismiss"

var lossCommands = []command{declare(KindLossDismiss, applyLossDismiss, requireAdmin)}

// LossDismiss is the body of "loss.dismiss": a subject without a row no longer counts as missing. It is idempotent.
type LossDismiss struct {
	ID string `json:"id"`
}

func applyLossDismiss(tx *transaction, b *LossDismiss) (any, error) {
	if err := checkKey("subject ID", b.ID); err != nil {
		return nil, err
	}
	if p, ok := subjectByID(tx.Txn, b.ID); ok {
		return nil, api.Errorf(api.Conflict, "The %s has a record, and cannot be dismissed", p).WithHint("to give it up, delete it")
	}
	tx.settleLoss(b.ID)
	return nil, nil
}
