package state

import (
	"slices"
	"strings"
	"time"

	"github.com/hashicorp/go-memdb"

	"incusd/api"
)

// The commands in this file create rows for data that a member has found on its disks. The rows are complete from the
// start, so no reconciler creates, cleans up or deletes anything for them.

const (
	KindInstanceRecover = "instance.recover"
	KindEntityRecover   = "entity.recover"
)

var dataRecoveryCommands = []command{
	declare(KindInstanceRecover, applyInstanceRecover, requireAdmin),
	declare(KindEntityRecover, applyEntityRecover, requireAdmin),
}

// InstanceRecover is the body of "instance.recover": a stopped instance whose root volume exists. It is rejected
// with NotOwner if another member has an instance with that ID.
type InstanceRecover struct {
	Instance Instance `json:"instance"`
	// Replaces is the root volume of the outdated row with the same ID; empty if there is none. The command is rejected with
	// PreconditionFail if that is wrong.
	Replaces string `json:"replaces,omitempty"`
}

func applyInstanceRecover(tx *transaction, b *InstanceRecover) (any, error) {
	i := b.Instance.Clone()
	i.Phase, i.Running, i.Generation, i.Pending, i.SpareRoot = InstanceCreated, false, 0, PendingOperation{}, ""
	if i.CreatedAt.IsZero() {
		i.CreatedAt = tx.now
	}
	if err := checkKey("instance ID", i.ID); err != nil {
		return nil, err
	}
	m, err := tx.recoveringMember(i.MemberID)
	if err != nil {
		return nil, err
	}
	old, exists := instanceTable.get(tx.Txn, primary, i.ID)
	switch {
	case exists && ownedByOther(tx.Txn, old, m.ID):
		return nil, refuse(api.NotOwner)
	case exists && (old.Root() != b.Replaces || old.Phase == InstanceDeleting || old.Project != i.Project), !exists && b.Replaces != "":
		return nil, refuse(api.PreconditionFail)
	case exists:
		i.Generation = old.Generation + 1
	case instanceTable.isFull(tx.counts):
		return nil, api.Errorf(api.TooMany, "There are %d instances, which is the limit", MaxInstances).WithHint("delete unused instances")
	default:
		old = nil
	}
	if _, ok := projectOf(tx.Txn, i.Project); !ok {
		return nil, api.Errorf(api.NotFound, "Project not found")
	}
	if !exists || old.Name != i.Name {
		if err := tx.checkInstanceName(i.Project, i.Name); err != nil {
			return nil, err
		}
	}
	if err := tx.checkInstance(old, i); err != nil {
		return nil, err
	}
	i.Running = tx.has(FeatureIntent) && tx.startsWithItsHost(i)
	instanceTable.put(tx, i)
	tx.settleLoss(i.ID)
	if exists {
		tx.emitInstance(i, "updated", map[string]any{"recovered": true})
	} else {
		tx.emitInstance(i, "created", map[string]any{
			"type": api.InstanceContainer, "location": m.Name, "storage-pool": RootPool(expanded(tx.Txn, i).Devices),
			"recovered": true,
		})
	}
	return nil, nil
}

// recoveringMember returns a member that may adopt data. Unlike for a new instance, it may be evacuated.
func (tx *readTx) recoveringMember(id string) (*Member, error) {
	m, ok := activeMember(tx.Txn, id)
	switch {
	case !ok:
		return nil, refuse(api.MemberNotFound)
	case m.Removal != nil:
		return nil, api.Errorf(api.Conflict, "Member %q is being removed", m.Name)
	}
	return m, nil
}

// EntityRecover is the body of "entity.recover": a pool or a custom volume that exists on the member MemberID.
//
// If the cluster has a pool of that name, the member's part is set and the row keeps its ID; see PermitPoolRecovery. A
// volume replaces a row with its ID whose member is gone.
type EntityRecover struct {
	ID           string            `json:"id"`
	Kind         string            `json:"kind"`
	Project      string            `json:"project,omitempty"`
	Pool         string            `json:"pool,omitempty"`
	Name         string            `json:"name"`
	Type         string            `json:"type"`
	Description  string            `json:"description,omitempty"`
	Config       map[string]string `json:"config,omitempty"`
	CreatedAt    time.Time         `json:"created_at,omitzero"`
	MemberID     string            `json:"member_id"`
	MemberConfig map[string]string `json:"member_config,omitempty"`
	// Mark is the owner in the marker of a pool.
	Mark string `json:"mark,omitempty"`
}

func applyEntityRecover(tx *transaction, b *EntityRecover) (any, error) {
	if _, err := tx.recoveringMember(b.MemberID); err != nil {
		return nil, err
	}
	if err := checkGlobal(b.Description, b.Config); err != nil {
		return nil, err
	}
	if err := checkOwn(b.MemberConfig); err != nil {
		return nil, err
	}
	e := &Entity{
		ID: b.ID, Kind: b.Kind, Project: b.Project, Pool: b.Pool, Name: b.Name, Type: b.Type,
		Description: b.Description, Config: WithoutEmpty(b.Config),
		Revision: 1, CreatedAt: b.CreatedAt, Members: map[string]EntityMember{},
	}
	if e.CreatedAt.IsZero() {
		e.CreatedAt = tx.now
	}
	var err error
	switch b.Kind {
	case EntityPool:
		e, err = tx.recoveredPool(e, b)
	case EntityVolume:
		err = tx.recoveredVolume(e, b)
		tx.settleLoss(e.ID)
	default:
		err = badRequest("Only storage pools and volumes can be recovered")
	}
	if err != nil {
		return nil, err
	}
	if err := tx.putEntity(e); err != nil {
		return nil, err
	}
	tx.emitEntity(e, "created", map[string]any{"recovered": true})
	return nil, nil
}

func (tx *readTx) recoveredPool(e *Entity, b *EntityRecover) (*Entity, error) {
	if err := checkKey("marker", b.Mark); err != nil {
		return nil, err
	}
	old, exists := tx.named(EntityPool, "", "", e.Name, "")
	switch {
	case !exists:
		if err := tx.checkEntity(e); err != nil {
			return nil, err
		}
	case old.Type != e.Type:
		return nil, otherType(old)
	case old.Created:
		e = old.Clone()
	default:
		e.ID = old.ID
		e.Revision = old.Revision
		e.Members = old.Clone().Members
	}
	if err := permitPoolRecovery(e, b.MemberID, membersIn(tx.Txn, MemberActive)); err != nil {
		return nil, err
	}
	e.Created = true
	e.Members[b.MemberID] = EntityMember{Config: WithoutEmpty(b.MemberConfig), Status: EntityCreated, Revision: e.Revision, Mark: b.Mark}
	return e, nil
}

// PermitPoolRecovery reports why a member cannot adopt existing data as its part of a pool. It can if it has failed to create
// that part, or if the pool is still pending and defined for all other members.
func (v *View) PermitPoolRecovery(pool *Entity, member string) error {
	return permitPoolRecovery(pool, member, v.Members())
}

func permitPoolRecovery(e *Entity, member string, members []*Member) error {
	if e.Deleting || e.Created && !e.Members[member].NotCreated {
		return api.Errorf(api.Conflict, "This member is creating or deleting the storage pool %q, or has it already", e.Name).
			WithHint("see incus storage show %s", e.Name)
	}
	var missing []string
	for _, m := range members {
		if m.ID == member && m.Witness {
			return m.CheckHost()
		}
		if _, ok := e.Members[m.ID]; !ok && m.ID != member && !m.Witness {
			missing = append(missing, m.Name)
		}
	}
	if len(missing) > 0 {
		slices.Sort(missing)
		return api.Errorf(api.BadRequest, "The storage pool %q is not defined on: %s", e.Name, strings.Join(missing, ", ")).
			WithHint("define it for each of them: incus storage create %s %s --target %s", e.Name, e.Type, missing[0])
	}
	return nil
}

func (tx *transaction) recoveredVolume(e *Entity, b *EntityRecover) error {
	pool, ok := tx.named(EntityPool, "", "", e.Pool, "")
	if !ok || !pool.Created {
		return api.Errorf(api.NotFound, "Storage pool not found")
	}
	if old, ok := entityTable.get(tx.Txn, primary, e.ID); ok && isOwnerless(tx.Txn, old) {
		entityTable.drop(tx, old)
	}
	switch old, taken := tx.named(EntityVolume, e.Project, e.Pool, e.Name, b.MemberID); {
	case taken && old.Members[b.MemberID].NotCreated: // its creation has failed because this volume was in its place
		entityTable.drop(tx, old)
	case taken:
		return api.Errorf(api.Conflict, "%s %q already exists", e.kindTitle(), e.Name)
	}
	if err := tx.checkEntity(e); err != nil {
		return err
	}
	e.Created = true
	e.Members[b.MemberID] = EntityMember{Status: EntityCreated, Revision: e.Revision, Mark: pool.Members[b.MemberID].Mark}
	return tx.permitVolume(nil, e)
}

// IsOwnerless reports whether e is a volume whose member is gone.
func (v *View) IsOwnerless(e *Entity) bool { return isOwnerless(v.txn, e) }

func isOwnerless(txn *memdb.Txn, e *Entity) bool {
	_, ok := memberTable.get(txn, primary, e.Home())
	return e.Kind == EntityVolume && !ok
}

// checkNoUnknownData refuses to delete a pool in which a member has reported unknown volumes. The member would refuse too,
// but only after the others have removed their parts.
func (tx *readTx) checkNoUnknownData(e *Entity) error {
	if e.Kind != EntityPool || !tx.has(featureDataRecovery) {
		return nil
	}
	for _, w := range warningTable.list(tx.Txn, primary) {
		if w.Type == WarnUnknownData && w.Entity == e.ID && w.Status != api.WarningResolved {
			return api.Errorf(api.InUse, "%s", w.Message).WithHint("recover or discard them first: see incus admin recover --help")
		}
	}
	return nil
}
