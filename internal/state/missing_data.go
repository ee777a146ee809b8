package state

import (
	"cmp"
	"fmt"
	"maps"
	"slices"

	"github.com/hashicorp/go-memdb"

	"incusd/api"
	"incusd/internal/base/collect"
)

// The row of an instance or a custom volume can outlive its data, usually by a restore onto new disks. Such a row is a record
// without data. Either its member has not returned since the restore, or that member has marked the row, with
// Instance.MissingRoot or EntityMember.NoData.

// noDataReason is the EntityMember.Reason of a marked volume.
const noDataReason = "its data are missing"

// IsMarked reports whether the member of an instance or a custom volume has not found its data.
func (p Subject) IsMarked() bool {
	return p.Instance != nil && p.Instance.lacksRoot() || p.Volume != nil && p.Volume.isMarked()
}

func (i *Instance) lacksRoot() bool { return i.Phase == InstanceCreated && i.MissingRoot == i.Root() }

func (e *Entity) isMarked() bool { return e.Kind == EntityVolume && e.Members[e.Home()].NoData }

// LacksData reports whether an instance or a custom volume is a record without data. For an instance, it considers only the root
// volume.
func (v *View) LacksData(id string) bool {
	p, ok := subjectByID(v.txn, id)
	return ok && lacksData(v.txn, p)
}

func lacksData(txn *memdb.Txn, p Subject) bool {
	_, hasMember := memberTable.get(txn, primary, p.MemberID)
	return p.IsMarked() || p.Ready && !hasMember
}

// RecordsWithoutData returns the custom volumes that lack data, and then the instances, each by project and name.
func (v *View) RecordsWithoutData() []Subject {
	var all []Subject
	add := func(id, member string, marked bool) {
		if _, hasMember := v.Member(member); hasMember && !marked { // the usual case, without expanding an instance
			return
		}
		if p, _ := v.Subject(id); lacksData(v.txn, p) {
			all = append(all, p)
		}
	}
	for _, e := range v.Entities(EntityVolume) {
		add(e.ID, e.Home(), e.isMarked())
	}
	for _, i := range v.Instances("") {
		add(i.ID, i.MemberID, i.lacksRoot())
	}
	return all
}

// DescribeRecord returns a record without data as the API has it.
func (v *View) DescribeRecord(p Subject) api.RecordWithoutData {
	r := api.RecordWithoutData{Type: api.InstanceContainer, Project: p.Project, Pool: p.Pool, Name: p.Name, Location: v.MemberName(p.MemberID)}
	if p.Volume != nil {
		r.Type = api.VolumeCustom
	}
	return r
}

// MayLackData reports whether the rows of a member may be older than its disks, because the cluster was restored or the member
// has inherited a pool. Other members have no marked records.
func (v *View) MayLackData(member string) bool {
	return v.Cluster().Restored || slices.ContainsFunc(v.Entities(EntityPool), func(e *Entity) bool { return e.Members[member].Mark != "" })
}

// MarkedParts returns the marked records among an instance and its attached volumes, or the custom volume with that ID if it is
// marked.
func (v *View) MarkedParts(id string) []Subject { return markedParts(v.txn, id) }

func markedParts(txn *memdb.Txn, id string) (marked []Subject) {
	ids := []string{id}
	if i, ok := instanceTable.get(txn, primary, id); ok {
		for _, volume := range attachedVolumes(txn, i, expanded(txn, i).Devices) {
			ids = append(ids, volume.Parent)
		}
	}
	for _, id := range ids {
		if p, _ := subjectByID(txn, id); p.IsMarked() {
			marked = append(marked, p)
		}
	}
	return marked
}

// CheckData rejects the use of a marked custom volume, and of an instance that is marked or attaches such a volume. It treats a
// volume that a restore has yet to swap in the same way.
func (v *View) CheckData(id string) error { return checkData(v.txn, id) }

func checkData(txn *memdb.Txn, id string) error {
	if marked := markedParts(txn, id); len(marked) > 0 {
		return marked[0].ErrNoData()
	}
	return checkContentDecided(txn, id)
}

// ErrNoData returns the error for the use of a marked record.
func (p Subject) ErrNoData() *api.Error {
	return api.Errorf(api.NoData, "The %s has no data in storage pool %q", p, p.Pool).WithHint("%s", p.RefillHint())
}

// RefillHint names the ways to give a record its data, or to give up.
func (p Subject) RefillHint() string {
	const format = "restore the data with \"incus backup restore --missing\" or %q, or mount the pool's disk; if the data are lost: %s"
	project := api.ProjectFlag(p.Project)
	if p.Instance != nil {
		return fmt.Sprintf(format, "incus import FILE "+p.Name+project, "incus delete "+p.Name+project) +
			". If the pool has a newer root volume, run incus admin recover"
	}
	return fmt.Sprintf(format, fmt.Sprintf("incus storage volume import %s FILE %s%s", p.Pool, p.Name, project),
		fmt.Sprintf("delete the volume, or continue with an empty one: incus storage volume create %s %s%s", p.Pool, p.Name, project))
}

// RefillName returns the name under which a refill writes a custom volume. The volume gets its own name when it is complete.
func (e *Entity) RefillName() string { return "refill-" + hashOf(e.ID)[:16] }

const (
	KindDataReport = "data.report"
	KindDataClaim  = "data.claim"
	KindDataRefill = "data.refill"
)

var missingDataCommands = []command{
	declare(KindDataReport, applyDataReport, requireAdmin),
	declare(KindDataClaim, applyDataClaim, authorizeDataClaim),
	declare(KindDataRefill, applyDataRefill,
		requireProject(func(tx *readTx, b *DataRefill) string { return tx.projectOfSubject(b.ID) })),
}

// DataReport is the body of "data.report": a member has compared its rows with its pools. Findings about rows that have changed
// since are ignored.
type DataReport struct {
	MemberID string        `json:"member_id"`
	Findings []DataFinding `json:"findings"`
}

// A DataFinding says whether the data of an instance, a custom volume or a snapshot exist.
type DataFinding struct {
	ID   string `json:"id"`
	Pool string `json:"pool"`
	// Generation and Root are those of the instance, or of the snapshot's instance.
	Generation uint64 `json:"generation,omitempty"`
	Root       string `json:"root,omitempty"`
	// Missing marks an instance or a volume, and drops the row of a snapshot. Otherwise the mark ends.
	Missing bool `json:"missing,omitempty"`
}

func applyDataReport(tx *transaction, b *DataReport) (any, error) {
	for _, f := range b.Findings {
		id := f.ID
		s, isSnapshot := snapshotTable.get(tx.Txn, primary, f.ID)
		if isSnapshot {
			id = s.Parent
		}
		p, _ := subjectByID(tx.Txn, id)
		isComplete := p.Instance != nil && p.Instance.Phase == InstanceCreated || p.Volume != nil && !p.Volume.Deleting && !p.Volume.Filling
		switch {
		case !isComplete, p.MemberID != b.MemberID, p.Pool != f.Pool, checkNotMoving(tx.Txn, id) != nil:
		case p.Instance != nil && (p.Generation != f.Generation || p.Instance.Root() != f.Root):
		case isSnapshot:
			if f.Missing && s.Phase == SnapshotCreated && p.Ready && !tx.hasCompleteReplica(id) {
				snapshotTable.drop(tx, s)
				tx.emitSnapshot(p, s, "deleted", nil, nil)
			}
		case f.Missing != p.IsMarked():
			tx.mark(p, f.Missing)
		}
	}
	return nil, nil
}

// hasCompleteReplica reports whether a holder has a copy of an instance or a custom volume.
func (tx *readTx) hasCompleteReplica(id string) bool {
	return slices.ContainsFunc(replicationTable.list(tx.Txn, "parent", id), func(r *Replication) bool { return r.Last != nil })
}

// mark sets or ends the mark of a record. It changes p.MemberID's part of a volume.
func (tx *transaction) mark(p Subject, missing bool) {
	if p.Instance != nil {
		i := p.Instance.Clone()
		i.MissingRoot, i.Failure = keyIf(missing, i.Root()), ""
		instanceTable.put(tx, i)
		return
	}
	e := p.Volume.Clone()
	part := EntityMember{Status: EntityCreated, Revision: e.Revision, Mark: e.Members[e.Home()].Mark}
	if missing {
		part.Status, part.Reason, part.NoData = EntityUnavailable, noDataReason, true
	}
	e.release(e.Home())
	e.Members = map[string]EntityMember{p.MemberID: part}
	entityTable.put(tx, e)
}

// DataRefill is the body of "data.refill": the member of a claimed record has written its data. The mark ends, and the snapshots
// that were added since the claim become complete.
type DataRefill struct {
	ID         string `json:"id"`
	Generation uint64 `json:"generation,omitempty"`
	// Root is DataClaim.Root.
	Root string `json:"root,omitempty"`
	// Empty gives up the data of a marked custom volume instead, without a claim. Its member then creates an empty volume.
	Empty bool `json:"empty,omitempty"`
}

func applyDataRefill(tx *transaction, b *DataRefill) (any, error) {
	if b.Empty {
		return tx.emptyVolume(b.ID)
	}
	p, err := tx.ownedParent(b.ID, b.Generation)
	switch {
	case err != nil:
		return nil, err
	case !p.IsMarked():
		return nil, errHasData(p)
	case p.Volume != nil:
		tx.mark(p, false)
		tx.emitEntity(p.Volume, "restored", nil)
	case p.Instance.Pending != PendingOperation{Kind: OperationRebuild, Volume: b.Root}:
		return nil, api.Errorf(api.Conflict, "The restore was aborted").WithHint("repeat it")
	default:
		i := p.Instance.Clone()
		i.RootID, i.Image, i.MissingRoot, i.Failure, i.Pending = b.Root, "", "", "", PendingOperation{}
		instanceTable.put(tx, i)
		tx.stopAwaitingHolder(i.ID)
		tx.emitInstance(i, "restored", nil)
	}
	for _, s := range snapshotsOf(tx.Txn, p.ID) {
		if next := *s; s.Phase == SnapshotCreating {
			next.Phase = SnapshotCreated
			snapshotTable.put(tx, &next)
		}
	}
	return nil, nil
}

// stopAwaitingHolder lets a refilled instance start although its former holder has not returned. If that server does return with
// a running copy, it kills the container as any former owner does.
func (tx *transaction) stopAwaitingHolder(instance string) {
	r, ok := replicationTable.get(tx.Txn, primary, instance)
	if !ok {
		return
	}
	if _, returned := activeMember(tx.Txn, r.Protection.Unconfirmed); !returned {
		next := *r
		next.Protection.Unconfirmed = ""
		replicationTable.put(tx, &next)
	}
}

// emptyVolume returns an EntityResult.
func (tx *transaction) emptyVolume(id string) (any, error) {
	p, ok := subjectByID(tx.Txn, id)
	if !ok || p.Volume == nil {
		return nil, api.Errorf(api.NotFound, "Storage volume not found")
	}
	if err := tx.checkRefillable(p); err != nil {
		return nil, err
	}
	if !p.IsMarked() || len(tx.view().UnsettledSnapshots(id)) > 0 {
		return nil, api.Errorf(api.Conflict, "The %s is being restored", p).WithHint("see incus operation list")
	}
	tx.dropCompleteSnapshots(id)
	tx.reviewRefilled(id)
	e := p.Volume.Clone()
	e.Revision++
	e.Members[p.MemberID] = EntityMember{Status: EntityPending}
	entityTable.put(tx, e)
	tx.emitEntity(e, "created", nil)
	return e.Result(), nil
}

// updateRecord is "entity.update" for a custom volume without data, whose backup may need a larger size. No member has anything to
// change, so the revision stays. No member can check or apply any other change of the configuration, which is therefore rejected. The
// result is an EntityResult.
func (tx *transaction) updateRecord(old *Entity, b *EntityUpdate) (any, error) {
	e := old.Clone()
	e.Description, e.Config = b.Description, WithoutEmpty(b.Config)
	if !atMostRaisesSize(old.Config, e.Config) {
		return nil, api.Errorf(api.Conflict, "The volume %q has no data, so its configuration can change only to a larger size", e.Name).
			WithHint("restore it first: incus backup restore --missing")
	}
	if err := tx.permitVolume(old, e); err != nil {
		return nil, err
	}
	if err := tx.putEntity(e); err != nil {
		return nil, err
	}
	tx.emitEntity(e, "updated", nil)
	return tx.entityResult(e), nil
}

// atMostRaisesSize reports whether two configurations of a volume are equal, except that the later one may have a larger size or none.
func atMostRaisesSize(before, after map[string]string) bool {
	oldSize, hadSize := parseSize(before["size"])
	newSize, hasSize := parseSize(after["size"])
	if hasSize && (!hadSize || newSize < oldSize) {
		return false
	}
	otherKeys := func(config map[string]string) map[string]string {
		return WithoutEmpty(collect.Merge(config, map[string]string{"size": ""}))
	}
	return maps.Equal(otherKeys(before), otherKeys(after))
}

// checkRefillable rejects a record that has data, or whose replica the next round would overwrite with the refilled data.
func (tx *readTx) checkRefillable(p Subject) error {
	switch {
	case !lacksData(tx.Txn, p):
		return errHasData(p)
	case tx.hasCompleteReplica(p.ID):
		return api.Errorf(api.Conflict, "The %s has a complete replica, which other data would replace", p).
			WithHint("stop the owner's daemon and take over with \"incus replica promote\", or give the replica up: %s",
				endReplicationHint)
	}
	return cmp.Or(checkNotMoving(tx.Txn, p.ID), tx.view().CheckTakeoverFinal(p.ID))
}

func errHasData(p Subject) error {
	return api.Errorf(api.Conflict, "The %s has data already", p).WithHint("restore or import it under another name")
}

func (tx *transaction) dropCompleteSnapshots(parent string) {
	for _, s := range tx.view().Snapshots(parent) {
		snapshotTable.drop(tx, s)
	}
}
