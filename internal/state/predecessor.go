package state

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/hashicorp/go-memdb"

	"incusd/api"
	"incusd/internal/base/collect"
)

// A server's predecessors are the offline member that its token replaces, and the former members of the same name. The
// server may have their disks, and then inherits the rows that the cluster still has for them.

// maxPredecessors bounds the former members whose pools a joining server looks for.
const maxPredecessors = 8

// ReturnHint names the procedure by which the server that was the member called name rejoins with its data.
func ReturnHint(name string) string {
	return fmt.Sprintf(`to rejoin with its instances and volumes, run "incus cluster replace %s" on a member, then "incus admin init" with that token on the server`, name)
}

// MemberSettings are the settings that a successor inherits from an awaited member.
type MemberSettings struct {
	Roles         []string          `json:"roles,omitempty"`
	Groups        []string          `json:"groups,omitempty"`
	Config        map[string]string `json:"config,omitempty"`
	FailureDomain string            `json:"failure_domain,omitempty"`
	Description   string            `json:"description,omitempty"`
}

// MemberName returns the name of the current or former member with that ID; "" if it is unknown.
func (v *View) MemberName(id string) string {
	if m, ok := v.Member(id); ok {
		return m.Name
	}
	if r, ok := v.Removed(id); ok {
		return r.Name
	}
	return ""
}

// FormerMembers returns the tombstones with that name, newest first.
func (v *View) FormerMembers(name string) []*Removed { return formerMembers(v.txn, name) }

// Tombstones returns the records of all former members.
func (v *View) Tombstones() []*Removed { return removedTable.list(v.txn, primary) }

func formerMembers(txn *memdb.Txn, name string) []*Removed {
	all := slices.DeleteFunc(removedTable.list(txn, primary), func(r *Removed) bool { return r.Name != name })
	slices.Reverse(all)
	return all
}

// AwaitedMembers returns the members that a restore has dropped, and that have neither returned nor been removed.
func (v *View) AwaitedMembers() []*Removed {
	return slices.DeleteFunc(removedTable.list(v.txn, primary), func(r *Removed) bool { return r.Awaited == nil })
}

// MayHaveLostMembers reports whether servers may have joined in a part of the history that a restore or a recovery
// has lost. Their names are unknown.
func (v *View) MayHaveLostMembers() bool {
	ownerless := func(i *Instance) bool { return v.MemberName(i.MemberID) == "" }
	return v.Cluster().Restored || v.Cluster().Incarnation > 1 || slices.ContainsFunc(v.Instances(""), ownerless)
}

// DataOf lists the instances and custom volumes that have rows for the given members.
func (v *View) DataOf(members ...string) api.MemberData { return dataOf(v.txn, members...) }

func dataOf(txn *memdb.Txn, members ...string) (data api.MemberData) {
	for _, id := range members {
		for _, i := range instanceTable.list(txn, "member", id) {
			if i.Phase == InstanceCreated {
				data.Instances = append(data.Instances, api.DataItem{
					Project: i.Project, Name: i.Name, Pool: RootPool(expanded(txn, i).Devices),
				})
			}
		}
	}
	slices.SortFunc(data.Instances, func(a, b api.DataItem) int {
		return cmp.Or(cmp.Compare(a.Project, b.Project), cmp.Compare(a.Name, b.Name))
	})
	for _, e := range entitiesOf(txn, EntityVolume) {
		if !e.Deleting && slices.Contains(members, e.Home()) {
			data.Volumes = append(data.Volumes, api.DataItem{Project: e.Project, Name: e.Name, Pool: e.Pool})
		}
	}
	return data
}

// FormerPools returns the markers and keys that the disks of a server's predecessors may have for a pool, newest first.
// replaced is the ID of the member that the server replaces, or empty. Markers of other members' pools are omitted.
func (v *View) FormerPools(pool *Entity, name, replaced string) []api.FormerPool {
	var all []api.FormerPool
	add := func(id string, p api.FormerPool) {
		for _, mark := range []string{p.Mark, id} {
			listed := slices.ContainsFunc(all, func(o api.FormerPool) bool { return o.Mark == mark })
			inUse := slices.ContainsFunc(pool.memberIDs(), func(other string) bool {
				return other != replaced && cmp.Or(pool.Members[other].Mark, other) == mark
			})
			if mark != "" && !listed && !inUse {
				all = append(all, api.FormerPool{Mark: mark, Config: p.Config})
			}
		}
	}
	add(replaced, api.FormerPool{Mark: pool.Members[replaced].Mark, Config: pool.Members[replaced].Config})
	former := v.FormerMembers(name)
	for _, r := range former[:min(len(former), maxPredecessors)] {
		add(r.ID, r.Pools[pool.ID])
	}
	return all
}

// poolsOf returns the value of Removed.Pools for a member.
func poolsOf(txn *memdb.Txn, id string) map[string]api.FormerPool {
	pools := map[string]api.FormerPool{}
	for _, e := range entitiesOf(txn, EntityPool) {
		if part, ok := e.Members[id]; ok && !e.Deleting {
			pools[e.ID] = api.FormerPool{Mark: cmp.Or(part.Mark, id), Config: part.Config}
		}
	}
	return pools
}

// awaitMember drops a member during a restore, but keeps the rows of its complete instances and volumes. A creation or
// deletion that the backup shows in progress may have ended either way, so its row is dropped and its data left alone.
func (tx *transaction) awaitMember(m *Member) {
	tx.addTombstone(&Removed{
		ID: m.ID, Name: m.Name, Witness: m.Witness, At: tx.now, Pools: poolsOf(tx.Txn, m.ID),
		Awaited: &MemberSettings{
			Roles: m.Roles, Groups: m.Groups, Config: m.Config, FailureDomain: m.FailureDomain, Description: m.Description,
		},
	})
	volumes := slices.DeleteFunc(entitiesOf(tx.Txn, EntityVolume),
		func(e *Entity) bool { return e.Deleting || e.Filling || e.Home() != m.ID })
	tx.detachMember(m)
	tx.retire(m.ID)
	for _, e := range volumes {
		e = e.Clone()
		e.release(m.ID)
		entityTable.put(tx, e)
	}
	for _, i := range instanceTable.list(tx.Txn, "member", m.ID) {
		if i.Phase != InstanceCreated {
			instanceTable.drop(tx, i)
		}
	}
}

// succeedAwaited gives m, which is about to become active, the rows of the awaited members of its name if it joins with
// a replacement token. Rows in pools that m has not found are deleted; the server has had that confirmed. After an
// ordinary join, a member that has rows is still awaited.
func (tx *transaction) succeedAwaited(m *Member, b *MemberActivate) {
	t, ok := tokenTable.get(tx.Txn, primary, m.Token)
	replacement := ok && t.IsReplacement()
	for _, r := range formerMembers(tx.Txn, m.Name) {
		switch {
		case r.Awaited == nil:
		case replacement && (!m.Witness || r.Witness): // a witness cannot inherit the rows of a host
			if t.Returns {
				tx.inheritSettings(m, r.Awaited)
			}
			tx.inheritInstances(r.ID, m.ID, b.Entities)
			tx.inheritVolumes(r.ID, m.ID, b.Entities)
			tx.inheritRows(r.ID, m.ID)
			if b.FormerID != r.ID { // as in replaceMember
				tx.exposeKey(r.Name)
			}
			tx.stopAwaiting(r)
		case !hasData(tx.Txn, r.ID):
			tx.stopAwaiting(r)
		}
	}
	if _, isMember := memberTable.get(tx.Txn, primary, b.FormerID); replacement && !m.Witness && b.FormerID != "" && !isMember {
		tx.inheritInstances(b.FormerID, m.ID, b.Entities)
	}
}

func (tx *readTx) inheritSettings(m *Member, s *MemberSettings) {
	own := m.Config // the mesh endpoint and port of its token, at which it has joined
	m.Roles, m.Config, m.FailureDomain, m.Description = s.Roles, s.Config, s.FailureDomain, s.Description
	if len(own) > 0 && tx.has(FeatureTokenPort) {
		m.Config = collect.Merge(s.Config, own)
	}
	groups := slices.DeleteFunc(slices.Clone(s.Groups), func(name string) bool {
		_, exists := groupTable.get(tx.Txn, primary, name)
		return !exists
	})
	if len(groups) > 0 {
		m.Groups = groups
	}
}

func hasData(txn *memdb.Txn, id string) bool {
	data := dataOf(txn, id)
	return len(data.Instances)+len(data.Volumes) > 0
}

// removeAwaited is "member.remove" for a former member. It does nothing unless the member is awaited.
func (tx *transaction) removeAwaited(r *Removed, force bool) error {
	if r.Awaited == nil {
		return nil
	}
	if !force && hasData(tx.Txn, r.ID) {
		return api.Errorf(api.InUse, "Member %q has not returned since the restore, and has instances or volumes", r.Name).
			WithHint("%s. To delete their records instead: incus cluster remove %s --force", ReturnHint(r.Name), r.Name)
	}
	if force {
		tx.exposeKey(r.Name)
	}
	tx.stopAwaiting(r)
	tx.emit("cluster-member-removed", source("/1.0/cluster/members", r.Name), nil)
	return nil
}

// stopAwaiting deletes the remaining rows of an awaited member. The tombstone stays.
func (tx *transaction) stopAwaiting(r *Removed) {
	next := *r
	next.Awaited = nil
	next.Accounted = tx.recordLosses(r.ID, r.Name)
	tx.dropInstances(r.ID)
	tx.leaveEntities(r.ID)
	tx.dropRelated(toMember, ruleInherit, r.ID)
	removedTable.put(tx, &next)
}

// followAwaited ends every command. It stops awaiting a member that has no instance or volume left, and whose name another member
// has. No request can remove such a member, because its name means the other one.
func (tx *transaction) followAwaited() {
	mayHaveChanged := len(tx.parents) > 0 || tx.topics&topicMembers != 0
	if !mayHaveChanged || !tx.has(featureLostData) || !clusterOf(tx.Txn).Restored {
		return
	}
	view := tx.view()
	for _, r := range view.AwaitedMembers() {
		namesake, ok := view.MemberByName(r.Name)
		if !ok || hasData(tx.Txn, r.ID) {
			continue
		}
		if !namesake.Witness {
			tx.claimForwards(r.ID, namesake.ID, nil)
		}
		tx.stopAwaiting(r)
	}
}
