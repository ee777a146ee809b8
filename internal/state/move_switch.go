package state

import (
	"cmp"
	"slices"

	"incusd/api"
)

const (
	KindMoveSwitch = "move.switch"
	KindMoveFinish = "move.finish"
	KindMoveAbort  = "move.abort"
	KindMoveClean  = "move.clean"
)

var moveSwitchCommands = []command{
	declare(KindMoveSwitch, applyMoveSwitch, requireAdmin),
	declare(KindMoveFinish, applyMoveFinish, requireAdmin),
	declare(KindMoveAbort, applyMoveAbort, requireAdmin),
	declare(KindMoveClean, applyMoveClean, requireAdmin),
}

// MoveSwitch is the body of "move.switch": the target has all data on its disks, and becomes the owner of the
// subject, its volumes and their snapshots. Only the target proposes it, so an instance that is to be started never waits for
// a member that has not claimed it. It is rejected with Conflict after an abort.
type MoveSwitch struct {
	ID string `json:"id"`
	// Generation is the one with which the source has stopped the instance.
	Generation uint64 `json:"generation,omitempty"`
	// Config has the volatile keys that the target has assigned to the instance; an empty value unsets a key.
	Config map[string]string `json:"config,omitempty"`
}

func applyMoveSwitch(tx *transaction, b *MoveSwitch) (any, error) {
	m, ok := moveTable.get(tx.Txn, primary, b.ID)
	switch {
	case !ok || m.Phase != MoveCopying:
		return nil, errMoveEnded()
	case tx.cmd.Origin != "" && tx.cmd.Origin != m.Target:
		return nil, refuse(api.NotOwner)
	}
	former, isInstance := instanceTable.get(tx.Txn, primary, m.Subject())
	if isInstance && former.Generation != b.Generation { // the source has acted without the store since
		return nil, refuse(api.NotOwner)
	}
	if err := tx.relocate(m); err != nil {
		return nil, err
	}
	next := *m
	if i, ok := instanceTable.get(tx.Txn, primary, m.Subject()); ok {
		i = i.Clone()
		i.setConfig(b.Config)
		instanceTable.put(tx, i)
	}
	if isInstance && former.Running {
		next.Phase, next.Former = MoveStarting, former
		moveTable.put(tx, &next)
		return nil, nil
	}
	tx.finishMove(m)
	return nil, nil
}

func errMoveEnded() error { return api.Errorf(api.Conflict, "The move has ended") }

// relocate changes the rows of a move's subject, volumes and snapshots, and checks them against the rules of their projects.
func (tx *transaction) relocate(m *Move) error {
	if m.Source != m.Target {
		if _, err := tx.acceptingMember(m.Target); err != nil {
			return err
		}
	}
	for _, v := range m.Volumes {
		if v.To.Root == "" {
			if err := tx.relocateVolume(m, v); err != nil {
				return err
			}
		}
	}
	if m.Change != nil {
		if err := tx.relocateInstance(m); err != nil {
			return err
		}
	}
	for _, v := range m.Volumes {
		if err := tx.relocateSnapshots(v); err != nil {
			return err
		}
	}
	return nil
}

func (tx *transaction) relocateInstance(m *Move) error {
	old, err := tx.createdInstance(m.Subject())
	if err != nil {
		return err
	}
	root, next := m.Volumes[0], tx.withOwner(m.Change.Apply(old), m.Target)
	next.RootID = keyIf(root.To.Root != old.ID, root.To.Root)
	next.Failure = keyIf(!old.Running && tx.has(FeatureIntent), old.Failure)
	next.Pending = PendingOperation{Kind: OperationMove, Final: true}
	if next.nameKey() != old.nameKey() {
		if old.Running { // a rollback could not be sure of the old name
			return badRequest("Instance must be stopped to change its name or project")
		}
		if err := tx.checkInstanceName(next.Project, next.Name); err != nil {
			return err
		}
	}
	if next.Name != old.Name && next.Config["volatile.apply_template"] == "" {
		next.Config["volatile.apply_template"] = "rename"
	}
	accounted := old
	if _, ok := projectOf(tx.Txn, next.Project); !ok {
		return api.Errorf(api.NotFound, "Project not found")
	} else if next.Project != old.Project {
		accounted = nil
	}
	if err := cmp.Or(tx.checkInstance(accounted, next), tx.checkVolumes(nil, next)); err != nil {
		return err
	}
	if err := tx.permitAttachments(next.Project, tx.foreignNetworksOf(accounted), tx.foreignNetworksOf(next)); err != nil {
		return err
	}
	if pool := RootPool(expanded(tx.Txn, next).Devices); pool != root.To.Pool {
		return api.Errorf(api.Conflict, "A profile has changed the pool of the root disk to %q during the move", pool).
			WithHint("repeat the move")
	}
	instanceTable.put(tx, tx.withCloudInitID(next, tx.cloudInitInput(old)))
	return nil
}

func (tx *transaction) relocateVolume(m *Move, v MovedVolume) error {
	old, ok := entityTable.get(tx.Txn, primary, v.Parent)
	if !ok {
		return api.Errorf(api.NotFound, "Storage volume not found")
	}
	next := old.movedTo(m.Target, v.To)
	next.Config = WithoutEmpty(v.Config)
	if err := api.ValidateName(next.Name); err != nil {
		return api.Errorf(api.NameInvalid, "Invalid %s name: %v", next.kindName(), err)
	}
	if _, taken := entityTable.get(tx.Txn, "name", next.nameKey()); taken {
		return errVolumeExists(v.To)
	}
	accounted := old
	if next.Project != old.Project {
		accounted = nil
	}
	if err := cmp.Or(tx.checkOwner(next), checkGlobal(next.Description, next.Config), tx.permitVolume(accounted, next)); err != nil {
		return err
	}
	if m.Change == nil && m.Source == m.Target && next.Project == old.Project {
		if len(usersOf(tx.Txn, old)) > 0 {
			if err := tx.checkReferrers(old, next); err != nil {
				return err
			}
			tx.relocateInUsers(old, next.Pool, next.Name)
		}
	} else if err := tx.checkUnshared(m, old, next.Project != old.Project); err != nil {
		return err
	}
	return tx.putEntity(next)
}

// movedTo returns a copy of a volume that is complete in another place.
func (e *Entity) movedTo(member string, to VolumePlace) *Entity {
	next := e.Clone()
	next.Pool, next.Project, next.Name, next.Hidden, next.Rollbacks = to.Pool, to.Project, to.Name, nil, nil
	next.Members = map[string]EntityMember{member: {Config: e.Members[e.Home()].Config, Status: EntityCreated, Revision: e.Revision}}
	return next
}

// checkUnshared rejects moving a volume away from any instance but the subject of the move or, if it leaves its project,
// from a profile.
func (tx *readTx) checkUnshared(m *Move, e *Entity, leavesProject bool) error {
	view := tx.view()
	for _, i := range instanceTable.list(tx.Txn, "member", m.Source) {
		if i.ID == m.Subject() || i.Phase == InstanceDeleting || !view.Mounts(i, e) {
			continue
		}
		user := "an instance of another project"
		if i.Project == tx.projectOfSubject(m.Subject()) {
			user = "instance " + i.Name
		}
		if m.Change != nil {
			return api.Errorf(api.InUse, "The storage volume %q cannot move with the instance, because %s uses it too", e.Name, user).
				WithHint("detach it from one of them first: incus storage volume detach %s %s INSTANCE", e.Pool, e.Name)
		}
		return api.Errorf(api.InUse, "The storage volume is still in use by %s", user).
			WithHint("move the instance, which takes the volume along, or detach it first: incus storage volume detach %s %s INSTANCE",
				e.Pool, e.Name)
	}
	if profiles, _ := referrersOf(tx.Txn, e); leavesProject && len(profiles) > 0 {
		return api.Errorf(api.InUse, "The storage volume %q cannot leave its project, because the profile %q uses it",
			e.Name, profiles[0].Name).
			WithHint("remove the disk from the profile first")
	}
	return nil
}

// relocateSnapshots gives the snapshots of a volume the project and pool of their parent. Those that the move drops stay
// until it is done.
func (tx *transaction) relocateSnapshots(v MovedVolume) error {
	p, _ := subjectByID(tx.Txn, v.Parent)
	misplaced := slices.DeleteFunc(snapshotsOf(tx.Txn, v.Parent),
		func(s *Snapshot) bool { return s.Project == p.Project && s.Pool == p.Pool })
	if v.DropSnapshots || len(misplaced) == 0 {
		return nil
	}
	for _, s := range misplaced {
		snapshotTable.drop(tx, s)
	}
	for _, s := range misplaced {
		next := *s
		next.Project, next.Pool = p.Project, p.Pool
		if s.Project != p.Project {
			next.Size = adoptedSize(p, s.Size)
		}
		if err := tx.permitSnapshots(p.Project, p.Pool, adoptedSize(p, next.Size), 1); err != nil {
			return err
		}
		snapshotTable.put(tx, &next)
	}
	return nil
}

// MoveFinish is the body of "move.finish": the target keeps the instance, and the source may delete its data.
type MoveFinish struct {
	ID         string `json:"id"`
	Generation uint64 `json:"generation,omitempty"`
}

func applyMoveFinish(tx *transaction, b *MoveFinish) (any, error) {
	m, ok := moveTable.get(tx.Txn, primary, b.ID)
	if !ok || m.Phase != MoveStarting {
		return nil, errMoveEnded()
	}
	if _, err := tx.ownedInstance(m.Subject(), b.Generation); err != nil {
		return nil, err
	}
	tx.finishMove(m)
	return nil, nil
}

func (tx *transaction) finishMove(m *Move) {
	for _, v := range m.Volumes {
		if v.DropSnapshots {
			for _, s := range snapshotsOf(tx.Txn, v.Parent) {
				snapshotTable.drop(tx, s)
			}
		}
	}
	tx.endMove(tx.withReversal(m), MoveDone, "")
	view := tx.view()
	for _, v := range m.Volumes {
		context := map[string]any{
			"old_location": view.MemberName(m.Source), "location": view.MemberName(m.Target), "old_pool": v.From.Pool,
			"pool": v.To.Pool,
		}
		if i, ok := view.Instance(v.Parent); ok {
			tx.emitInstance(i, "migrated", context)
		} else if e, ok := view.Entity(v.Parent); ok {
			tx.emitEntity(e, "migrated", context)
		} else {
			continue
		}
		tx.events[len(tx.events)-1].Requestor = m.By
	}
}

// withReversal returns a finished move whose source keeps only what it needs as the new holder. Since the move has
// begun, a round may have replaced the holder, or a profile may have ended the replication.
func (tx *readTx) withReversal(m *Move) *Move {
	if !tx.has(featureRoundsDuringMoves) {
		return m
	}
	// The replication follows the instance at the end of the command that has the switch, which may be this one.
	r, ok := replicationTable.get(tx.Txn, primary, m.Subject())
	reverses := ok && (r.Owner == m.Source && r.Holder == m.Target || r.Owner == m.Target && r.Holder == m.Source)
	next := *m
	next.Volumes = slices.Clone(m.Volumes)
	for n, v := range m.Volumes {
		next.Volumes[n].Replicated = v.Replicated && reverses && r.Covers(v.Parent, v.To.Pool)
	}
	return &next
}

// endMove records the outcome of a move, and frees its instance.
func (tx *transaction) endMove(m *Move, phase MovePhase, failure string) {
	if i, ok := instanceTable.get(tx.Txn, primary, m.Subject()); ok {
		i = i.Clone()
		i.Pending = PendingOperation{}
		instanceTable.put(tx, i)
	}
	next := *m
	next.Phase = phase
	next.Failure = TruncateReason(failure)
	next.Former = nil
	next.Change = nil
	next.By = nil
	moveTable.put(tx, &next)
}

// MoveAbort is the body of "move.abort". It has no effect on a move that has ended. After the switch it has one
// only with RollBack.
type MoveAbort struct {
	ID      string `json:"id"`
	Failure string `json:"failure"`
	// RollBack returns the instance to the source. The target proposes it, with its Generation, if the container has never
	// run there.
	RollBack   bool   `json:"roll_back,omitempty"`
	Generation uint64 `json:"generation,omitempty"`
}

func applyMoveAbort(tx *transaction, b *MoveAbort) (any, error) {
	m, ok := moveTable.get(tx.Txn, primary, b.ID)
	switch {
	case ok && m.Phase == MoveCopying:
		tx.endMove(m, MoveAborted, b.Failure)
	case ok && m.Phase == MoveStarting && b.RollBack:
		if _, err := tx.ownedInstance(m.Subject(), b.Generation); err != nil {
			return nil, err
		}
		tx.rollBackMove(m, b.Failure)
	}
	return nil, nil
}

// rollBackMove undoes the switch of a move in the phase MoveStarting. It checks no rules: the source still has the data.
func (tx *transaction) rollBackMove(m *Move, failure string) {
	now, _ := instanceTable.get(tx.Txn, primary, m.Subject())
	former := m.Former.Clone()
	former.Generation = now.Generation + 1
	instanceTable.put(tx, former)
	for _, v := range m.Volumes {
		if e, ok := entityTable.get(tx.Txn, primary, v.Parent); ok {
			entityTable.put(tx, e.movedTo(m.Source, v.From))
		}
		for _, s := range snapshotsOf(tx.Txn, v.Parent) {
			next := *s
			next.Pool = v.From.Pool
			snapshotTable.put(tx, &next)
		}
	}
	tx.endMove(m, MoveAborted, failure)
}

// MoveClean is the body of "move.clean": a member has deleted its Leftovers. The last such command drops the row.
// The command is idempotent.
type MoveClean struct {
	ID       string `json:"id"`
	MemberID string `json:"member_id"`
}

func applyMoveClean(tx *transaction, b *MoveClean) (any, error) {
	m, ok := moveTable.get(tx.Txn, primary, b.ID)
	switch {
	case !ok:
	case m.InProgress():
		return nil, api.Errorf(api.Conflict, "The move has not ended")
	default:
		tx.markCleaned(m, b.MemberID)
	}
	return nil, nil
}

func (tx *transaction) markCleaned(m *Move, member string) {
	if !m.Awaits(member) {
		return
	}
	next := *m
	next.Cleaned = append(slices.Clone(m.Cleaned), member)
	if next.Awaits(m.Source) || next.Awaits(m.Target) {
		moveTable.put(tx, &next)
	} else {
		moveTable.drop(tx, m)
	}
}
