package evacuation

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"

	"incusd/api"
	"incusd/internal/base/collect"
	"incusd/internal/state"
	"incusd/internal/workload/instances"
	"incusd/internal/workload/placement"
)

// A convoy keeps the instances that share a member's own bridges together, during one plan or one evacuation of that member.
type convoy struct {
	member, mode string
	bridges      *state.OwnBridges
	// groups is by instance ID. It includes the instances that have left, so that a repeated evacuation follows them.
	groups map[string]*state.BridgeGroup
	// destinations has the first step of each group that was placed. Its target is nil if no member can take any of the group.
	destinations map[*state.BridgeGroup]step
	// isOverdue is situation.overdue.
	isOverdue bool
}

func newConvoy(view *state.View, member, mode string) *convoy {
	bridges := view.OwnBridges()
	groups := bridges.Groups(slices.Concat(instancesOn(view, member), evacuatedFrom(view, member)))
	return &convoy{member: member, mode: mode, bridges: bridges, groups: groups, destinations: map[*state.BridgeGroup]step{}}
}

// inOrder moves the instances of each group up to its first one. That shortens their separation, and keeps other instances from
// taking the room that was found for them.
func (v *convoy) inOrder(all []*state.Instance) []*state.Instance {
	position, first := map[*state.Instance]int{}, map[*state.BridgeGroup]int{}
	for n, i := range all {
		position[i] = n + 1
		if g := v.groups[i.ID]; g != nil && i.Running { // stopped instances remain last
			first[g] = cmp.Or(first[g], n+1)
			position[i] = first[g]
		}
	}
	slices.SortStableFunc(all, func(a, b *state.Instance) int { return position[a] - position[b] })
	return all
}

// placeWithGroup is place for an instance that may share a bridge. It goes elsewhere only if the destination of its group
// refuses it, or has not come back in time. A failed move to the member that has the others is repeated once before that.
func (s *Service) placeWithGroup(
	ctx context.Context, c *checks, planner *placement.Planner, v *convoy, i *state.Instance, tried *attempt,
) step {
	g := v.groups[i.ID]
	if g == nil {
		keepsUplink := func(m *state.Member) bool { return !v.bridges.LosesUplink(i, m.ID) }
		st := s.place(ctx, c, planner, i, tried, only(keepsUplink, "its bridge has no uplink"))
		hosts := c.view.Hosts()
		if st.action != api.EvacuationStop || len(collect.Filter(hosts, keepsUplink)) == len(hosts) {
			return st
		}
		return s.place(ctx, c, planner, i, tried, nil)
	}
	if tried != nil && tried.wasRepeated {
		return s.place(ctx, c, planner, i, tried, nil)
	}
	to, known := v.destinations[g]
	if !known || to.target != nil && (tried.hasFailed(to.target) || !isInService(c.view, to.target.ID)) {
		to = s.destinationOf(ctx, c, planner, v, g, tried)
		v.destinations[g] = to
	}
	isUnavailable := to.target == nil
	if to.target != nil {
		st := s.place(ctx, c, planner, i, nil, onlyOn(to.target))
		if st.action == api.EvacuationMigrate {
			st.reason, st.excluded, st.isRepetition = to.reason, to.excluded, tried.hasFailed(to.target)
			if config, _ := c.view.Expand(i); config[state.PlacementGroupKey] != "" {
				st.reason += "; its bridge outranks its placement group"
			}
			return st
		}
		if st.waits() && !v.isOverdue {
			return st
		}
		isUnavailable = st.waits()
	}
	st := s.place(ctx, c, planner, i, tried, nil)
	if known && isUnavailable && st.target != nil { // the rest of the group needs another destination too
		planner.Forget(i.ID)
		delete(v.destinations, g)
		return s.placeWithGroup(ctx, c, planner, v, i, tried)
	}
	return st
}

func isInService(view *state.View, member string) bool {
	m, ok := view.Member(member)
	return ok && !m.Offline && m.Maintenance == ""
}

// only returns a placement.Move.Exclude that admits some members.
func only(admits func(*state.Member) bool, reason string) func(*state.Member) string {
	return func(m *state.Member) string {
		if admits(m) {
			return ""
		}
		return reason
	}
}

func onlyOn(target *state.Member) func(*state.Member) string {
	return only(func(m *state.Member) bool { return m.ID == target.ID }, "the instances that share its bridge go elsewhere")
}

// destinationOf returns where a group goes: to the first member that can take all of it, or else to the one that takes the most.
// A member that has a part of the group already is tried first. It reserves nothing.
func (s *Service) destinationOf(
	ctx context.Context, c *checks, planner *placement.Planner, v *convoy, g *state.BridgeGroup, tried *attempt,
) step {
	const together = "together with the instances that share its bridge"
	leaving, arrived := v.survey(c.view, g)
	if arrived != nil {
		if _, loss := s.tryGroup(ctx, c, planner, v, leaving, onlyOn(arrived)); loss == 0 {
			return step{target: arrived, reason: together}
		}
	}
	var best step
	lowest, rejected := 0, map[string]bool{}
	isCandidate := func(m *state.Member) bool { return !rejected[m.ID] && !tried.hasFailed(m) }
	for {
		first, loss := s.tryGroup(ctx, c, planner, v, leaving, only(isCandidate, "not for all instances that share the bridge"))
		if first.target != nil && (best.target == nil || loss < lowest) {
			best, lowest = first, loss
			if len(leaving) > 1 {
				best.reason = together + "; " + first.reason
			}
		}
		if first.target == nil || loss == 0 {
			return best
		}
		rejected[first.target.ID] = true
	}
}

// survey returns the instances of a group that have yet to move, and a member in service that has received another one, or nil.
// Placement chooses the member for the first instance, so those with a placement group, and then those with a replica, lead.
func (v *convoy) survey(view *state.View, g *state.BridgeGroup) (leaving []*state.Instance, arrived *state.Member) {
	var byPriority [3][]*state.Instance
	for _, listed := range g.Instances {
		i, ok := view.Instance(listed.ID)
		if !ok {
			continue
		}
		at := i.MemberID
		if move, ok := view.MoveOf(i.ID); ok && move.Phase == state.MoveCopying {
			at = move.Target
		}
		if at != v.member && isInService(view, at) {
			arrived, _ = view.Member(at)
		}
		if at != v.member || view.BusyWith(i) != "" || actionOf(view, i, v.mode).kind != api.EvacuationMigrate {
			continue
		}
		priority := 2
		if config, _ := view.Expand(i); config[state.PlacementGroupKey] != "" {
			priority = 0
		} else if r, ok := view.Replication(i.ID); ok && r.Last != nil {
			priority = 1
		}
		byPriority[priority] = append(byPriority[priority], i)
	}
	return slices.Concat(byPriority[:]...), arrived
}

// tryGroup places instances on the member that the first of them gets, and takes those decisions back. loss is 0 if that member
// suits all. A running instance that it does not suit outweighs all stopped ones.
func (s *Service) tryGroup(
	ctx context.Context, c *checks, planner *placement.Planner, v *convoy, all []*state.Instance, exclude func(*state.Member) string,
) (first step, loss int) {
	for _, i := range all {
		st := s.place(ctx, c, planner, i, nil, exclude)
		if st.target != nil {
			defer planner.Forget(i.ID)
			if first.target == nil {
				first, exclude = st, onlyOn(st.target)
			}
		}
		switch {
		case st.target != nil && !v.bridges.LosesUplink(i, st.target.ID):
		case i.Running:
			loss += len(all)
		default:
			loss++
		}
	}
	return first, loss
}

// networkOutages returns, by instance ID, why running instances of a member lose a part of their network. targets has the IDs of
// the members that they move to. An instance that stops is down anyway, and so separates nothing.
func networkOutages(view *state.View, member string, targets map[string]string) map[string]string {
	bridges, outages := view.OwnBridges(), map[string]string{}
	moving := runningWithTarget(view, member, targets)
	for _, split := range bridges.Splits(moving, func(i *state.Instance) string { return targets[i.ID] }) {
		outage := describeSplit(split) + "; " + bridges.Conversion(split.Bridge)
		for _, i := range split.Instances {
			outages[i.ID] = outage
		}
	}
	for _, i := range moving {
		if tie := bridges.TieInFailure(i, targets[i.ID]); tie.Exists() {
			outages[i.ID] = tie.String()
		}
	}
	return outages
}

func runningWithTarget(view *state.View, member string, targets map[string]string) []*state.Instance {
	return collect.Filter(instancesOn(view, member), func(i *state.Instance) bool { return i.Running && targets[i.ID] != "" })
}

func describeSplit(s state.Segment) string {
	return fmt.Sprintf("no member can take all instances that share bridge %q", s.Bridge.Name)
}

// targetsOf returns the argument of networkOutages for a plan.
func targetsOf(steps []step) map[string]string {
	targets := map[string]string{}
	for _, st := range steps {
		if st.target != nil {
			targets[st.instance.ID] = st.target.ID
		}
	}
	return targets
}

// splitObstacles returns the segments that a plan breaks. After the removal of their member, no restoration would join them again.
func splitObstacles(view *state.View, member string, targets map[string]string) []obstacle {
	bridges := view.OwnBridges()
	splits := bridges.Splits(runningWithTarget(view, member, targets), func(i *state.Instance) string { return targets[i.ID] })
	return collect.Map(splits, func(s state.Segment) obstacle {
		hint := "make room, or separate them yourself with incus move, or " + bridges.Conversion(s.Bridge)
		return obstacle{"instances " + instances.Summarize(s.Instances), describeSplit(s), hint}
	})
}

// addOutages sets Outage in the steps for a member. It also completes the plan of a member whose release does not set it.
func addOutages(view *state.View, member string, steps []api.ClusterEvacuationStep) []api.ClusterEvacuationStep {
	targets, byID := map[string]string{}, map[string]*api.ClusterEvacuationStep{}
	for n, st := range steps {
		i, exists := view.InstanceNamed(st.Project, st.Instance)
		if m, moves := view.MemberByName(st.Target); exists && moves {
			targets[i.ID], byID[i.ID] = m.ID, &steps[n]
		}
	}
	for id, outage := range networkOutages(view, member, targets) {
		byID[id].Outage = outage
	}
	return steps
}

// refuseNetworkOutage returns an error if steps break the network of a running instance.
func refuseNetworkOutage(view *state.View, member string, steps []step) error {
	outages := networkOutages(view, member, targetsOf(steps))
	st, found := collect.Find(steps, func(st step) bool { return outages[st.instance.ID] != "" })
	if !found {
		return nil
	}
	return api.Errorf(api.Conflict, "%s would lose its network: %s", describe(st.instance), outages[st.instance.ID]).
		WithHint("fix that, or cancel the rollout and start it with --allow-outage")
}

// explainOutages returns a note for each network that has broken between two views, because instances have left a member.
func explainOutages(before, after *state.View, member string) (notes []string) {
	targets, byOutage := map[string]string{}, map[string][]*state.Instance{}
	all := instancesOn(before, member)
	for _, i := range all {
		if now, ok := after.Instance(i.ID); ok && now.MemberID != member {
			targets[i.ID] = now.MemberID
		}
	}
	outages := networkOutages(before, member, targets)
	for _, i := range all {
		if outage := outages[i.ID]; outage != "" {
			byOutage[outage] = append(byOutage[outage], i)
		}
	}
	for _, outage := range slices.Sorted(maps.Keys(byOutage)) {
		notes = append(notes, fmt.Sprintf("Network outage of %s: %s", instances.Summarize(byOutage[outage]), outage))
	}
	return truncate(notes)
}

// withReunion adds to the error of an evacuation or a restoration that only a part of some segment of the instances is on the member.
func withReunion(err error, after *state.View, all []*state.Instance, member string) error {
	if !errors.Is(err, api.Unavailable) {
		return err
	}
	running := collect.Filter(all, func(i *state.Instance) bool { return i.Running })
	splits := after.OwnBridges().Splits(running, func(i *state.Instance) string {
		now, ok := after.Instance(i.ID)
		return strconv.FormatBool(ok && now.MemberID == member)
	})
	if len(splits) == 0 {
		return err
	}
	e := api.AsError(err)
	return e.WithHint("%s. The instances that share bridge %q are separated until then, or until incus cluster restore %s succeeds",
		e.Hint, splits[0].Bridge.Name, after.MemberName(member))
}

// explainNewcomers returns a warning for each bridge on which a restoration leaves instances behind that were created beside the
// returning ones. The other instances of their present members did without them before.
func explainNewcomers(view *state.View, member string) (warnings []string) {
	bridges := view.OwnBridges()
	home, _ := view.Member(member) // instances were evacuated from it
	origin := func(i *state.Instance) string {
		return strconv.FormatBool(i.Config[state.EvacuationOriginKey] == home.Name)
	}
	for _, m := range view.Hosts() {
		recent := collect.Filter(instancesOn(view, m.ID), func(i *state.Instance) bool {
			isNew := home.Maintenance != "" && i.CreatedAt.After(home.MaintenanceSince)
			return i.Running && m.ID != home.ID && (isNew || i.Config[state.EvacuationOriginKey] == home.Name)
		})
		for _, split := range bridges.Splits(recent, origin) {
			warnings = append(warnings, fmt.Sprintf(
				"the restoration separates instances from others that were created on bridge %q of %s meanwhile; %s",
				split.Bridge.Name, m.Name, bridges.Conversion(split.Bridge)))
		}
	}
	return truncate(warnings)
}
