package state

import (
	"github.com/hashicorp/go-memdb"

	"incusd/api"
)

// An instance has one owner at a time. Every command that the owner proposes for it carries the generation that it has
// read, so a former owner changes nothing, however late its command arrives and even if the instance has come back.

const KindInstanceAssign = "instance.assign"

var instanceOwnerCommands = []command{declare(KindInstanceAssign, applyInstanceAssign, requireAdmin)}

// InstanceAssign is the body of "instance.assign": another member becomes the owner. The command moves no
// data. It is rejected with PreconditionFail if the generation has changed, and with Conflict during another operation.
type InstanceAssign struct {
	ID         string `json:"id"`
	Generation uint64 `json:"generation"`
	MemberID   string `json:"member_id"`
}

func applyInstanceAssign(tx *transaction, b *InstanceAssign) (any, error) {
	i, err := tx.createdInstance(b.ID)
	switch {
	case err != nil:
		return nil, err
	case i.Generation != b.Generation:
		return nil, refuse(api.PreconditionFail)
	case i.Operation().Kind != "":
		return nil, ErrInstanceBusy(i.Operation().Kind)
	case i.MemberID == b.MemberID:
		return nil, nil
	}
	if _, err := tx.acceptingMember(b.MemberID); err != nil {
		return nil, err
	}
	next := tx.withOwner(i, b.MemberID)
	if err := tx.checkVolumes(nil, next); err != nil {
		return nil, err
	}
	next.Failure = ""
	instanceTable.put(tx, next)
	return nil, nil
}

// acceptingMember returns a member that may become the owner of an instance.
func (tx *readTx) acceptingMember(id string) (*Member, error) {
	m, ok := activeMember(tx.Txn, id)
	switch {
	case !ok:
		return nil, refuse(api.MemberNotFound)
	case m.Witness:
		return nil, m.CheckHost()
	case !m.AcceptsInstances():
		return nil, api.Errorf(api.NotAuthorized, "Cluster member is evacuated").
			WithHint("use another member, or end the evacuation: incus cluster restore %s", m.Name)
	case m.Removal != nil:
		return nil, api.Errorf(api.Conflict, "Member %q is being removed", m.Name)
	}
	return m, nil
}

// withOwner returns a copy of an instance with a new owner and the next generation.
func (tx *readTx) withOwner(i *Instance, member string) *Instance {
	i = i.Clone()
	i.MemberID = member
	if tx.has(featureInstanceRecords) {
		i.Generation++
	}
	return i
}

// checkInstanceOwner rejects a command that does not come from the current owner of an instance.
func (tx *readTx) checkInstanceOwner(i *Instance, generation uint64) error {
	if !tx.has(featureInstanceRecords) {
		return nil
	}
	if generation != i.Generation || tx.cmd.Origin != "" && ownedByOther(tx.Txn, i, tx.cmd.Origin) {
		return refuse(api.NotOwner)
	}
	return nil
}

// ownedInstance returns a complete instance for a command of its owner.
func (tx *readTx) ownedInstance(id string, generation uint64) (*Instance, error) {
	i, err := tx.createdInstance(id)
	if err != nil {
		return nil, err
	}
	return i, tx.checkInstanceOwner(i, generation)
}

// OwnedByOther reports whether another member than the given one owns an instance. After a restore, the instances of the
// members that have not returned have no owner; any member may then act on them at a user's request.
func (v *View) OwnedByOther(i *Instance, member string) bool { return ownedByOther(v.txn, i, member) }

func ownedByOther(txn *memdb.Txn, i *Instance, member string) bool {
	if i.MemberID == member {
		return false
	}
	_, ok := memberTable.get(txn, primary, i.MemberID)
	return ok
}

// inheritInstances gives a replacement member the instances of its predecessor whose root pool it has found again. The
// rows may be older than the disks, so pending operations end as in restoreInstances.
func (tx *transaction) inheritInstances(former, id string, created map[string]EntityMember) {
	tx.inheritUnconfirmed(former, id)
	for _, i := range instanceTable.list(tx.Txn, "member", former) {
		if !tx.lacksPool(created, RootPool(expanded(tx.Txn, i).Devices)) && i.Phase == InstanceCreated {
			i = tx.withOwner(i, id)
			if tx.has(featureInstanceRecords) {
				tx.setPending(i, PendingOperation{})
			}
			instanceTable.put(tx, i)
		}
	}
}

// restoreInstances gives the member of a restored cluster the instances that it had. Operations that were in progress
// during the backup may have completed since, so their cleanup, which deletes volumes, must not run.
func (tx *transaction) restoreInstances(former, id string) {
	tx.inheritUnconfirmed(former, id)
	for _, i := range instanceTable.list(tx.Txn, "member", former) {
		if i.Phase == InstanceCreated {
			i = tx.withOwner(i, id)
			tx.setPending(i, PendingOperation{})
			instanceTable.put(tx, i)
		}
	}
}
