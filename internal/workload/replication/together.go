package replication

import (
	"cmp"
	"slices"

	"incusd/internal/base/collect"
	"incusd/internal/state"
)

// A grouping gives the instances that share an own bridge of their owner the same holder, so that they fail over together. It serves
// one scan or one review of the holders, and keeps its first answer about each group, so that all of the group agrees.
type grouping struct {
	bridges *state.OwnBridges
	// groups is by instance ID.
	groups map[string]*state.BridgeGroup
	// orders and splits have the results of choice.order and choice.isSplit.
	orders map[*state.BridgeGroup][]string
	splits map[*state.BridgeGroup]bool
	// mayRegroup says that a replica may leave a fit holder for that of its group. Only one does so at a time, because each needs a
	// full transfer.
	mayRegroup bool
}

func newGrouping(view *state.View, owner string) *grouping {
	g := &grouping{bridges: view.OwnBridges(), orders: map[*state.BridgeGroup][]string{}, splits: map[*state.BridgeGroup]bool{}}
	owned := slices.DeleteFunc(view.ReplicationsOn(owner), func(r *state.Replication) bool { return r.Owner != owner })
	if len(owned) > 1 {
		g.groups = g.bridges.Groups(view.InstancesOn(owner))
	}
	// Without interim rounds, the replica would age during the transfer. A rollout would have to wait for the transfer.
	rollout, exists := view.Rollout()
	g.mayRegroup = view.Has(state.FeatureInterimRounds) && !(exists && rollout.IsActive()) &&
		!slices.ContainsFunc(owned, func(r *state.Replication) bool { return r.NextHolder != "" })
	return g
}

// replications returns those of the instances in a group.
func (c choice) replications(group *state.BridgeGroup) (all []*state.Replication) {
	for _, i := range group.Instances {
		if r, ok := c.view.Replication(i.ID); ok && r.Owner == c.owner.ID {
			all = append(all, r)
		}
	}
	return all
}

// order returns the IDs of the possible holders for the instance's group, best first; nil if it has no group. They are ordered by
// the number of the group's replicas that they may hold, by their uplinks, by their failure domains, by the number of those replicas
// that they have, then that they are receiving, then that they refuse, and by their load. A transfer raises the load of its receiver,
// and a refusal expires, so either would make the replicas pass back and forth if it counted earlier.
func (c choice) order() []string {
	group := c.groups[c.r.Instance]
	if order, known := c.orders[group]; known || group == nil {
		return order
	}
	hosts := slices.DeleteFunc(c.view.Hosts(), func(m *state.Member) bool { return m.ID == c.owner.ID })
	type score struct{ admitted, cutOff, held, receiving, refused, load int }
	scores := map[string]*score{}
	for _, m := range hosts {
		scores[m.ID] = &score{load: len(c.view.ReplicationsOn(m.ID))}
	}
	for _, r := range c.replications(group) {
		i, _ := c.view.Instance(r.Instance)
		other := choice{view: c.view, r: r, owner: c.owner, target: c.view.ReplicaTarget(r), refusals: c.refusals}
		holder := r.Receiver()
		if other.holderQualifiesAgain() {
			holder = r.Holder
		}
		for _, m := range hosts {
			s := scores[m.ID]
			s.admitted += one(m.MatchesTarget(other.target) && exclusion(c.view, r, m) == "")
			s.cutOff += one(c.bridges.LosesUplink(i, m.ID))
			s.held += one(m.ID == holder && c.view.MemberObstacle(r, holder) == "")
			s.receiving += one(m.ID == r.NextHolder)
			s.refused += one(!other.isReady(m))
		}
	}
	slices.SortFunc(hosts, func(a, b *state.Member) int {
		x, y := scores[a.ID], scores[b.ID]
		return cmp.Or(y.admitted-x.admitted, x.cutOff-y.cutOff, c.rank(a)-c.rank(b), y.held-x.held, y.receiving-x.receiving,
			x.refused-y.refused, x.load-y.load, a.Number-b.Number)
	})
	c.orders[group] = collect.Map(hosts, func(m *state.Member) string { return m.ID })
	return c.orders[group]
}

// one returns 1 for true, and 0 for false.
func one(b bool) int {
	if b {
		return 1
	}
	return 0
}

// isGroupsChoice reports whether a member is the best holder for the instance's group.
func (c choice) isGroupsChoice(m *state.Member) bool { return slices.Index(c.order(), m.ID) == 0 }

// isSplit reports whether the instance's group would fail over to several members, and no fault or restoration is about to change
// that.
func (c choice) isSplit() bool {
	group := c.groups[c.r.Instance]
	if isSplit, known := c.splits[group]; known || group == nil {
		return isSplit
	}
	protected := collect.Filter(c.replications(group), func(r *state.Replication) bool { return r.Protection.Auto })
	c.splits[group] = slices.ContainsFunc(protected, func(r *state.Replication) bool { return r.Holder != protected[0].Holder }) &&
		!slices.ContainsFunc(protected, func(r *state.Replication) bool {
			i, _ := c.view.Instance(r.Instance)
			origin, isGuest := c.view.MemberByName(i.Config[state.EvacuationOriginKey])
			return !isFit(c.view, r) || isGuest && origin.Maintenance != ""
		})
	return c.splits[group]
}

// holderOfGroup returns the member for which a complete replica should leave its fit holder now; nil if it should stay.
func (c choice) holderOfGroup() *state.Member {
	if !c.mayRegroup || !c.r.Protection.Auto || c.r.LacksFirstRound() || !c.isSplit() {
		return nil
	}
	m, ok := c.view.Member(c.order()[0])
	if !ok || m.ID == c.r.Holder || !m.MatchesTarget(c.target) || exclusion(c.view, c.r, m) != "" || !c.isReady(m) {
		return nil
	}
	return m
}
