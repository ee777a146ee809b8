package state

import (
	"cmp"
	"maps"
	"slices"

	"incusd/api"
)

const KindMoveBegin = "move.begin"

var moveBeginCommands = []command{declare(KindMoveBegin, applyMoveBegin, authorizeMoveBegin)}

// MoveBegin is the body of "move.begin": a Move in the phase MoveCopying. Only the member that has the subject
// proposes it. Exactly one of Instance and Volume is set.
type MoveBegin struct {
	ID string `json:"id"`
	// Subject is the ID of the instance or volume, and Generation that of the instance.
	Subject    string          `json:"subject"`
	Generation uint64          `json:"generation,omitempty"`
	Target     string          `json:"target"`
	Instance   *InstanceChange `json:"instance,omitempty"`
	Volume     *VolumeChange   `json:"volume,omitempty"`
}

// An InstanceChange has the settings of an instance after its move.
type InstanceChange struct {
	Project string `json:"project"`
	Name    string `json:"name"`
	// Root is the ID of the new root volume. It is not used if the old one stays where it is.
	Root     string                       `json:"root"`
	Profiles []string                     `json:"profiles"`
	Devices  map[string]map[string]string `json:"devices,omitempty"`
	// Config has only the keys that change; an empty value unsets a key.
	Config        map[string]string `json:"config,omitempty"`
	DropSnapshots bool              `json:"drop_snapshots,omitempty"`
}

// Apply returns a copy of an instance with the changed settings.
func (c *InstanceChange) Apply(i *Instance) *Instance {
	next := i.Clone()
	next.Project = c.Project
	next.Name = c.Name
	next.Profiles = c.Profiles
	next.Devices = maps.Clone(c.Devices)
	next.setConfig(c.Config)
	return next
}

// A VolumeChange has the place and the whole configuration of a custom volume after its move.
type VolumeChange struct {
	To     VolumePlace       `json:"to"`
	Config map[string]string `json:"config,omitempty"`
}

func applyMoveBegin(tx *transaction, b *MoveBegin) (any, error) {
	if err := checkKey("move ID", b.ID); err != nil {
		return nil, err
	}
	if _, ok := moveTable.get(tx.Txn, primary, b.ID); ok {
		return nil, api.Errorf(api.Conflict, "There is a move with the ID %s", b.ID)
	}
	m, err := tx.draftMove(b)
	if err != nil {
		return nil, err
	}
	for _, v := range m.Volumes {
		if awaitsCleanup(tx.Txn, v.Parent, m.Source) || awaitsCleanup(tx.Txn, v.Parent, m.Target) {
			return nil, api.Errorf(api.Conflict, "The data of an earlier move have not been deleted yet").
				WithHint("try again in a moment; if this persists, see incus warning list")
		}
		if tx.view().HasReplicaLeftovers(v.Parent, m.Target) {
			return nil, api.Errorf(api.Conflict, "The target has yet to clean up after a replica").
				WithHint("try again in a moment; if this persists, see the daemon's log on the target")
		}
		if v.To.Root == "" {
			if err := cmp.Or(tx.checkPlaceFree(m.Target, v.To), tx.checkDestinationFree(m.Target, v)); err != nil {
				return nil, err
			}
		}
	}
	if i, ok := instanceTable.get(tx.Txn, primary, b.Subject); ok {
		i = i.Clone()
		i.Pending = PendingOperation{Kind: OperationMove}
		instanceTable.put(tx, i)
	}
	moveTable.put(tx, m)
	return nil, nil
}

// checkDestinationFree rejects a destination that another custom volume has. An aborted move would delete its data.
func (tx *readTx) checkDestinationFree(member string, v MovedVolume) error {
	e, _ := entityTable.get(tx.Txn, primary, v.Parent)
	if other, taken := entityTable.get(tx.Txn, "name", e.movedTo(member, v.To).nameKey()); taken && other.ID != e.ID {
		return errVolumeExists(v.To)
	}
	return nil
}

func errVolumeExists(place VolumePlace) error {
	return api.Errorf(api.Conflict, "Volume by that name already exists: %s/%s", place.Pool, place.Name).
		WithHint("rename one of the volumes first: incus storage volume rename POOL VOLUME NEW-NAME --target MEMBER")
}

// TryMove returns the Move that b would begin, and a private view of the latest tables after its switch. It fails if
// either command would be rejected, except for the pending cleanup of an earlier move.
func (v *View) TryMove(b MoveBegin) (*Move, *View, error) {
	var m *Move
	after, err := v.simulate(func(tx *transaction) (err error) {
		if m, err = tx.draftMove(&b); err == nil {
			err = tx.relocate(m)
		}
		return err
	})
	return m, after, err
}

// AfterSwitch returns a private view of the latest tables after the switch of a move in the phase MoveCopying.
func (v *View) AfterSwitch(m *Move) (*View, error) {
	return v.simulate(func(tx *transaction) error { return tx.relocate(m) })
}

// draftMove returns the row of a new move, and changes nothing.
func (tx *readTx) draftMove(b *MoveBegin) (*Move, error) {
	p, err := tx.ownedParent(b.Subject, b.Generation)
	switch {
	case err != nil:
		return nil, err
	case !p.Ready:
		return nil, errParentNotReady(p)
	case (p.Instance == nil) != (b.Instance == nil), (p.Volume == nil) != (b.Volume == nil):
		return nil, badRequest("The move does not fit %s", p)
	case p.Instance != nil && p.Instance.Operation().Kind != "":
		return nil, ErrInstanceBusy(p.Instance.Operation().Kind)
	}
	m := &Move{ID: b.ID, Source: p.MemberID, Target: b.Target, Phase: MoveCopying, Change: b.Instance, By: tx.cmd.Requestor}
	if p.Instance != nil {
		m.Volumes, err = tx.volumesOfMove(m, p.Instance)
	} else {
		m.Volumes = []MovedVolume{
			{Parent: p.ID, From: placeOf(p.Volume), To: b.Volume.To, ContentType: p.Volume.Type, Config: b.Volume.Config},
		}
	}
	if err != nil {
		return nil, err
	}
	if p.Instance != nil && m.Target != m.Source {
		if err := tx.view().CheckLinked(m.Target, m.Change.Project, expanded(tx.Txn, m.Change.Apply(p.Instance)).Devices); err != nil {
			return nil, err
		}
	}
	r, isReplicated := replicationTable.get(tx.Txn, primary, p.ID)
	toHolder := isReplicated && (r.Holder == m.Target || tx.has(featureRoundsDuringMoves) && r.NextHolder == m.Target)
	if toHolder {
		if err := tx.checkReviewed(r, m.Target); err != nil {
			return nil, err
		}
		if !tx.view().wantsReplica(m.Change.Apply(p.Instance)) {
			return nil, api.Errorf(api.BadRequest, "A move to the holder of the replica cannot end the replication").
				WithHint("end the replication before the move, or keep it with -c %s=%s", ReplicationInterval, r.Interval)
		}
	}
	for n, v := range m.Volumes {
		if err := tx.checkMovable(m, v); err != nil {
			return nil, err
		}
		m.Volumes[n].Replicated = toHolder && r.Covers(v.Parent, v.To.Pool)
		for _, s := range snapshotsOf(tx.Txn, v.Parent) {
			if s.Phase == SnapshotCreating {
				return nil, api.Errorf(api.Conflict, "Snapshot %q is being created", s.Name).WithHint("try again when it is complete")
			}
			m.Volumes[n].Snapshots = append(m.Volumes[n].Snapshots, s.ID)
		}
	}
	return m, nil
}

// BusyWith returns the recorded operation that must end before an instance can move; "" if there is none.
func (v *View) BusyWith(i *Instance) string {
	if i.Phase == InstanceCreating {
		return "create"
	}
	if kind := i.Operation().Kind; kind != "" {
		return kind
	}
	for _, volume := range append(attachedVolumes(v.txn, i, expanded(v.txn, i).Devices), ReplicaVolume{Parent: i.ID}) {
		if e, ok := v.Entity(volume.Parent); ok && e.PendingChange != nil {
			return "volume update"
		} else if ok && e.Replacement.Phase != "" {
			return "restore"
		}
		if slices.ContainsFunc(v.AllSnapshots(volume.Parent), func(s *Snapshot) bool { return s.Phase == SnapshotCreating }) {
			return "snapshot"
		}
	}
	return ""
}

// checkMovable rejects a volume that is busy, or whose new pool the target lacks.
func (tx *readTx) checkMovable(m *Move, v MovedVolume) error {
	if err := checkNotMoving(tx.Txn, v.Parent); err != nil {
		return err
	}
	if e, ok := entityTable.get(tx.Txn, primary, v.Parent); ok {
		if err := cmp.Or(e.CheckFilled(), e.checkNotReplacing()); err != nil {
			return err
		}
		if part := e.Members[m.Source]; e.PendingChange != nil || part.Status != EntityCreated || part.Revision != e.Revision {
			return api.Errorf(api.Conflict, "The storage volume %q is being changed, or is unavailable", e.Name).
				WithHint("see incus storage volume show %s %s", e.Pool, e.Name)
		}
	}
	target, ok := activeMember(tx.Txn, m.Target)
	if !ok {
		return refuse(api.MemberNotFound)
	}
	if _, ok := entityTable.get(tx.Txn, "name", sortKey(EntityPool, "", "", v.To.Pool)); !ok {
		return api.Errorf(api.NotFound, "Storage pool %q not found", v.To.Pool).WithHint("see incus storage list")
	}
	if poolCondition(tx.Txn, m.Target, v.To.Pool) != PoolAvailable {
		return errPoolUnavailable(v.To.Pool, target)
	}
	return nil
}

func errPoolUnavailable(pool string, m *Member) error {
	return api.Errorf(api.Unavailable, "Storage pool %q is not available on member %q", pool, m.Name).
		WithHint("see incus storage show %s --target %s", pool, m.Name)
}

// volumesOfMove returns the root volume of an instance, and the custom volumes that it could no longer attach after the move.
func (tx *readTx) volumesOfMove(m *Move, i *Instance) ([]MovedVolume, error) {
	next := m.Change.Apply(i)
	if _, ok := projectOf(tx.Txn, next.Project); !ok {
		return nil, api.Errorf(api.NotFound, "Project %q not found", next.Project).WithHint("see incus project list")
	}
	devices := expanded(tx.Txn, next).Devices
	root := MovedVolume{Parent: i.ID, DropSnapshots: m.Change.DropSnapshots}
	root.From = VolumePlace{Pool: RootPool(expanded(tx.Txn, i).Devices), Root: i.Root()}
	root.To = root.From
	if m.Source != m.Target || RootPool(devices) != root.From.Pool {
		root.To = VolumePlace{Pool: RootPool(devices), Root: m.Change.Root}
		if err := checkKey("root file system ID", root.To.Root); err != nil {
			return nil, err
		}
	}
	all, view, project := []MovedVolume{root}, tx.view(), ownerOf(tx.Txn, next.Project, ProjectFeatureVolumes)
	for _, name := range slices.Sorted(maps.Keys(devices)) {
		if !IsVolumeDevice(devices[name]) {
			continue
		}
		e, err := volumeFor(tx.Txn, i, devices[name])
		if err != nil || !view.Mounts(i, e) || slices.ContainsFunc(all, func(v MovedVolume) bool { return v.Parent == e.ID }) {
			continue // the switch rejects a volume that the target lacks
		}
		v := MovedVolume{
			Parent: e.ID, From: placeOf(e), To: VolumePlace{Pool: e.Pool, Project: project, Name: e.Name}, ContentType: e.Type,
			Config: e.Config,
		}
		if m.Copies(v) {
			all = append(all, v)
		}
	}
	return all, nil
}

// authorizeMoveBegin requires access to the projects that the subject leaves and enters, and to those of its volumes.
func authorizeMoveBegin(tx *readTx, p *principal, b *MoveBegin) error {
	projects := []string{tx.projectOfSubject(b.Subject)}
	if b.Volume != nil {
		projects = append(projects, b.Volume.To.Project)
	}
	if b.Instance != nil {
		projects = append(projects, b.Instance.Project)
	}
	if m, err := tx.draftMove(b); err == nil {
		for _, v := range m.Volumes {
			projects = append(projects, cmp.Or(v.From.Project, projects[0]), cmp.Or(v.To.Project, projects[0]))
		}
	}
	for _, name := range projects {
		if err := requireProject(func(*readTx, *MoveBegin) string { return name })(tx, p, b); err != nil {
			return err
		}
	}
	return nil
}
