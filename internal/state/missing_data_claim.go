package state

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"incusd/api"
)

// DataClaim is the body of "data.claim": a member is about to write the data of a record without data. The record loses the rows
// of its snapshots. If its member has not returned since a restore, it passes to MemberID as a marked record, together with the
// instances and volumes that must be on the same member.
type DataClaim struct {
	ID       string `json:"id"`
	MemberID string `json:"member_id"`
	// Root is the ID of an instance's new root volume. It is recorded like that of a rebuild, so that the owner deletes it unless
	// "data.refill" follows.
	Root string `json:"root,omitempty"`
}

// authorizeDataClaim leaves the claim of another member's record to administrators: only they can know that the absent server no longer runs the
// instances, and it affects other projects.
func authorizeDataClaim(tx *readTx, p *principal, b *DataClaim) error {
	if record, ok := subjectByID(tx.Txn, b.ID); ok && record.MemberID != b.MemberID {
		return requireAdmin(tx, p, b)
	}
	return requireProject(func(tx *readTx, b *DataClaim) string { return tx.projectOfSubject(b.ID) })(tx, p, b)
}

func applyDataClaim(tx *transaction, b *DataClaim) (any, error) {
	p, ok := subjectByID(tx.Txn, b.ID)
	if !ok {
		return nil, api.Errorf(api.NotFound, "The instance or volume no longer exists")
	}
	if err := tx.checkRefillable(p); err != nil {
		return nil, err
	}
	if p.MemberID != b.MemberID {
		if err := tx.claim(p, b.MemberID); err != nil {
			return nil, err
		}
	}
	tx.dropCompleteSnapshots(p.ID)
	tx.reviewRefilled(p.ID)
	i, isInstance := instanceTable.get(tx.Txn, primary, p.ID)
	if !isInstance {
		return nil, nil
	}
	if kind := i.Operation().Kind; kind != "" {
		return nil, ErrInstanceBusy(kind)
	}
	if err := checkKey("root file system ID", b.Root); err != nil {
		return nil, err
	}
	i = i.Clone()
	i.Pending = PendingOperation{Kind: OperationRebuild, Volume: b.Root}
	instanceTable.put(tx, i)
	return nil, nil
}

// TryClaim returns a private view of the latest tables after "data.claim", or the error with which that would be rejected.
func (v *View) TryClaim(b DataClaim) (*View, error) {
	return v.simulate(func(tx *transaction) error {
		_, err := applyDataClaim(tx, &b)
		return err
	})
}

// claim gives a member a record of a member that has not returned, with the records that are attached to it.
func (tx *transaction) claim(p Subject, member string) error {
	if owner, ok := memberTable.get(tx.Txn, primary, p.MemberID); ok {
		return api.Errorf(api.NotOwner, "The %s belongs to the cluster member %q", p, owner.Name).
			WithHint("repeat the command with --target %s", owner.Name)
	}
	m, err := tx.acceptingMember(member)
	if err != nil {
		return err
	}
	instances, volumes := tx.attachedGroup(p)
	for _, e := range volumes {
		name := tx.freeVolumeName(e, m.ID)
		tx.renameInDevices(instances, e, name)
		e = e.Clone()
		e.Name = name
		tx.mark(Subject{Volume: e, MemberID: m.ID}, true)
	}
	for n, i := range instances {
		if !slices.Contains(api.RunnableArchitectures(m.Architecture), i.Architecture) {
			return badRequest("Member %q cannot run the %s instance %q", m.Name, i.Architecture, i.Name)
		}
		if project, ok := projectOf(tx.Txn, i.Project); ok {
			if err := tx.permitMember(project, m.ID); err != nil {
				return err
			}
		}
		instances[n] = tx.withOwner(i, m.ID)
		instances[n].Pending, instances[n].SpareRoot = PendingOperation{}, ""
		tx.mark(Subject{Instance: instances[n]}, true)
	}
	tx.claimForwards(p.MemberID, m.ID, instances)
	return nil
}

// attachedGroup returns the instances and custom volumes that disk devices connect with a record, directly or through each other.
// The instances are mutable copies.
func (tx *readTx) attachedGroup(p Subject) (instances []*Instance, volumes []*Entity) {
	rest, inGroup := instanceTable.list(tx.Txn, "member", p.MemberID), map[string]bool{p.ID: true}
	for before := -1; len(instances) != before; {
		before = len(instances)
		rest = slices.DeleteFunc(rest, func(i *Instance) bool {
			attached := attachedVolumes(tx.Txn, i, expanded(tx.Txn, i).Devices)
			if !inGroup[i.ID] && !slices.ContainsFunc(attached, func(v ReplicaVolume) bool { return inGroup[v.Parent] }) {
				return false
			}
			for _, v := range attached {
				inGroup[v.Parent] = true
			}
			instances = append(instances, i.Clone())
			return true
		})
	}
	return instances, slices.DeleteFunc(entitiesOf(tx.Txn, EntityVolume), func(e *Entity) bool { return !inGroup[e.ID] })
}

// freeVolumeName returns the name that a volume gets on another member: its own or, if that is taken there, NAME-MEMBER with its
// former member's name.
func (tx *readTx) freeVolumeName(e *Entity, member string) string {
	name, suffix := e.Name, "-"+tx.view().MemberName(e.Home())
	for n := 1; ; n++ {
		_, taken := tx.named(EntityVolume, e.Project, e.Pool, name, member)
		// A new name must also be free where the volume comes from, since its neighbors may follow.
		_, reserved := tx.named(EntityVolume, e.Project, e.Pool, name, e.Home())
		if !taken && (n == 1 || !reserved && api.ValidateName(name) == nil) {
			return name
		}
		if n > 1 {
			suffix = fmt.Sprintf("-%d", n)
		}
		name = strings.ToValidUTF8(e.Name[:min(len(e.Name), max(0, api.MaxName-len(suffix)))], "") + suffix
	}
}

// renameInDevices makes instances refer to a volume by another name. A device of a profile is overridden, because on other members
// it means other volumes.
func (tx *readTx) renameInDevices(instances []*Instance, e *Entity, name string) {
	for _, i := range instances {
		if name == e.Name || ownerOf(tx.Txn, i.Project, ProjectFeatureVolumes) != e.Project {
			continue
		}
		before := expanded(tx.Txn, i).Devices
		after := relocatedIn(before, e, e.Pool, name)
		maps.DeleteFunc(after, func(key string, device map[string]string) bool { return maps.Equal(device, before[key]) })
		if i.Devices == nil {
			i.Devices = map[string]map[string]string{}
		}
		maps.Copy(i.Devices, after)
	}
}

// claimForwards gives a member the forwards of an absent one that lead to the instances that it has claimed, and all others
// once the absent member has no instances. A forward stays behind if its listen address has another use on the member.
func (tx *transaction) claimForwards(former, member string, instances []*Instance) {
	view := tx.view()
	for _, f := range forwardTable.related(tx.Txn, toMember, ruleInherit, former) {
		network, _ := view.Entity(f.NetworkID)
		follows := len(view.InstancesOn(former)) == 0
		for _, target := range f.Targets() {
			for _, i := range instances {
				isTarget := func(nic BridgedNIC) bool { return nic.Address == target }
				follows = follows || slices.ContainsFunc(view.BridgedNICs(i, network, target), isTarget)
			}
		}
		next := *f
		next.MemberID = member
		listen, _ := parseForwardAddress(f.Listen)
		if follows && tx.checkListenAddress(&next, network) == nil && tx.checkClusterPorts(&next, listen) == nil {
			forwardTable.drop(tx, f)
			forwardTable.put(tx, &next)
			tx.emitForward(&next, network, "updated")
		}
	}
}
