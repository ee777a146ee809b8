package state

import (
	"slices"
	"time"

	"github.com/hashicorp/go-memdb"

	"incusd/api"
)

// A SnapshotSchedule is the progress of a parent's snapshots.schedule. The row exists while the schedule is in force: the
// parent is ready and, if it is an instance, should run or has snapshots.schedule.stopped. Apply maintains it, so a run
// that is due during downtime is known however soon after the change the daemon stops.
type SnapshotSchedule struct {
	Parent   string `json:"parent"`
	Schedule string `json:"schedule"`
	// LastRun is the time of the last completed run or, before the first, when the schedule came into force.
	LastRun time.Time `json:"last_run"`
}

var scheduleTable = &table[SnapshotSchedule]{
	name:    "snapshot-schedule",
	topic:   topicOther,
	indexes: []index[SnapshotSchedule]{{name: primary, key: func(s *SnapshotSchedule) string { return s.Parent }}},
}

// SnapshotSchedules returns the schedules that are in force on all members.
func (v *View) SnapshotSchedules() []*SnapshotSchedule { return scheduleTable.list(v.txn, primary) }

// enableStoredSchedules makes followParents put the schedules into force that were stored before there were snapshots.
func (tx *transaction) enableStoredSchedules() {
	for _, i := range instanceTable.list(tx.Txn, primary) {
		tx.parents = append(tx.parents, i.ID)
	}
	for _, e := range entitiesOf(tx.Txn, EntityVolume) {
		tx.parents = append(tx.parents, e.ID)
	}
}

// followParents ends every command. It drops the snapshots of the parents that are gone, and updates the schedules of those
// that have changed. Doing this last lets a command drop a row and put it back.
func (tx *transaction) followParents() {
	if !tx.has(featureSnapshots) && !featureSnapshots.in(commandVersion(tx.Txn)) {
		return
	}
	for _, id := range slices.Compact(tx.parents) {
		p, exists := subjectByID(tx.Txn, id)
		if !exists {
			for _, s := range snapshotsOf(tx.Txn, id) {
				snapshotTable.drop(tx, s)
			}
		}
		tx.followBackups(id, p)
		tx.followLineage(id, p)
		switch row, ok := scheduleTable.get(tx.Txn, primary, id); {
		case p.schedule() == "" && ok:
			scheduleTable.drop(tx, row)
		case p.schedule() != "" && (!ok || row.Schedule != p.schedule()):
			scheduleTable.put(tx, &SnapshotSchedule{Parent: id, Schedule: p.schedule(), LastRun: tx.now})
		}
	}
}

// schedule returns the schedule that is in force; "" if none is.
func (p Subject) schedule() string {
	stopped, _ := api.ParseBool(p.Config["snapshots.schedule.stopped"])
	return keyIf(p.Ready && (p.Instance == nil || p.Instance.Running || stopped), p.Config["snapshots.schedule"])
}

// isNextRun reports whether a run that follows last may begin.
func (tx *readTx) isNextRun(parent string, last time.Time) bool {
	row, ok := scheduleTable.get(tx.Txn, primary, parent)
	return ok && row.LastRun.Equal(last) && !hasUnsettledRun(tx.Txn, parent)
}

func hasUnsettledRun(txn *memdb.Txn, parent string) bool {
	return slices.ContainsFunc(snapshotTable.withPrefix(txn, "unsettled", parent+separator), func(s *Snapshot) bool {
		return s.Phase == SnapshotCreating && !s.Run.IsZero()
	})
}

// recordRun advances the schedule for a snapshot that has become complete.
func (tx *transaction) recordRun(s *Snapshot) {
	if row, ok := scheduleTable.get(tx.Txn, primary, s.Parent); ok && !s.Run.IsZero() {
		scheduleTable.put(tx, &SnapshotSchedule{Parent: row.Parent, Schedule: row.Schedule, LastRun: s.Run.UTC()})
	}
}
