package evacuation

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/url"
	"slices"

	"incusd/api"
	"incusd/internal/base/collect"
	"incusd/internal/peer"
	"incusd/internal/state"
	"incusd/internal/workload/instances"
	"incusd/internal/workload/placement"
)

// A step is the plan for one instance.
type step struct {
	instance *state.Instance
	// action is one of api's Evacuation constants.
	action string
	// requested says that a user has asked for the stop, which then needs no explanation.
	requested bool
	reason    string
	// hint is the remedy for the first refusal by a target, if no member can take the instance.
	hint string
	// target is set for api.EvacuationMigrate.
	target   *state.Member
	excluded []placement.Exclusion
	// isRepetition says that a move to the target has failed, and is repeated because the instance's group is there.
	isRepetition bool
	// unprotected is that of api.ClusterEvacuationStep. Only Plan sets it.
	unprotected string
}

func (s step) waits() bool { return s.action == api.EvacuationWait }

// Plan returns what Evacuate would do now. It changes nothing, and blocks while it asks the targets.
func (s *Service) Plan(ctx context.Context, view *state.View, member, mode string) ([]api.ClusterEvacuationStep, error) {
	steps := stopAll(view, member, mode)
	if member == s.cfg.Store.ID() && MovesOut(view, member, mode) {
		steps = s.planDepartures(ctx, view, member, mode)
		if ctx.Err() != nil {
			return nil, ctx.Err()
		}
	}
	shown := []api.ClusterEvacuationStep{}
	for _, st := range s.planProtection(ctx, view, member, steps) {
		out := api.ClusterEvacuationStep{
			Project: st.instance.Project, Instance: st.instance.Name, Action: st.action, Reason: st.reason, Unprotected: st.unprotected,
		}
		if st.target != nil {
			out.Target = st.target.Name
		} else if st.instance.Running && member == s.cfg.Store.ID() {
			if err := s.cfg.Instances.CheckRunnable(view, st.instance); err != nil {
				out.Obstacle = err.Error()
				out.Reason += "; it would not start here again: " + out.Obstacle
			}
		}
		for _, e := range st.excluded {
			out.Excluded = append(out.Excluded, api.ClusterExclusion{Member: e.Member, Reason: e.Reason})
		}
		shown = append(shown, out)
	}
	return addOutages(view, member, shown), nil
}

// PlanOn is Plan for any member, which it asks if that is necessary.
func (s *Service) PlanOn(ctx context.Context, view *state.View, m *state.Member, mode string) ([]api.ClusterEvacuationStep, error) {
	moves := MovesOut(view, m.ID, mode)
	stops := slices.ContainsFunc(view.InstancesOn(m.ID), func(i *state.Instance) bool { return i.Running })
	if m.ID == s.cfg.Store.ID() || m.Offline || !moves && !stops {
		return s.Plan(ctx, view, m.ID, mode)
	}
	path := "/internal/cluster/members/" + url.PathEscape(m.Name) + "/evacuation?" + url.Values{"mode": {mode}}.Encode()
	steps, err := peer.Get[[]api.ClusterEvacuationStep](path).Call(ctx, s.cfg.Peer, m, peer.None{})
	if err != nil && !moves { // any member can evacuate it
		return s.Plan(ctx, view, m.ID, mode)
	}
	return addOutages(view, m.ID, steps), err
}

// refuseOutage returns an error if steps stop a running instance although no user has asked for that.
func refuseOutage(steps []step) error {
	stop, found := collect.Find(steps, func(st step) bool { return st.action == api.EvacuationStop && !st.requested && st.instance.Running })
	if !found {
		return nil
	}
	i := stop.instance
	return api.Errorf(api.Conflict, "%s would stop: %s", describe(i), stop.reason).
		WithHint("let it move, or let it stop: incus config set %s cluster.evacuate=stop%s", i.Name, api.ProjectFlag(i.Project))
}

// maxBatchRounds bounds the rounds of planDepartures that defer their checks.
const maxBatchRounds = 3

// planDepartures returns the steps for all instances of this member, or nil if ctx ends. It assumes that the targets accept their
// instances, asks each target about all of them at once, and plans again with the answers. A refusal changes the later choices, so
// that may take several rounds. The result rests only on answers.
func (s *Service) planDepartures(ctx context.Context, view *state.View, member, mode string) []step {
	leaving := view.InstancesOn(member)
	planner, checks := s.cfg.Placement.NewPlanner(view, leaving...), s.newChecks(view)
	for round := 0; ; round++ {
		checks.defers = round < maxBatchRounds
		var steps []step
		v := newConvoy(view, member, mode)
		for _, i := range v.inOrder(instancesOn(view, member)) {
			steps = append(steps, s.planDeparture(ctx, checks, planner, v, i, nil))
			if ctx.Err() != nil {
				return nil
			}
		}
		if len(checks.deferred) == 0 {
			return steps
		}
		checks.askDeferred(ctx)
		planner.Reset(leaving...)
	}
}

// stopAll is the plan of an evacuation that moves nothing.
func stopAll(view *state.View, member, mode string) (steps []step) {
	for _, i := range instancesOn(view, member) {
		a := actionOf(view, i, mode)
		st := step{instance: i, action: a.kind, requested: a.explicit, reason: a.reason}
		if a.kind == api.EvacuationMigrate {
			st = step{instance: i, action: api.EvacuationStop, reason: "its member is offline"}
			if !HasOtherHosts(view) {
				st.reason = noOtherMember
			}
		}
		steps = append(steps, st)
	}
	return steps
}

// planDeparture returns the step for an instance of this member. tried is nil unless a move of it has failed.
func (s *Service) planDeparture(
	ctx context.Context, c *checks, planner *placement.Planner, v *convoy, i *state.Instance, tried *attempt,
) step {
	view := c.view
	a := actionOf(view, i, v.mode)
	switch {
	case a.kind != api.EvacuationMigrate:
		if v.groups[i.ID] != nil && i.Running {
			a.reason += "; the instances that share its bridge run without it"
		}
		return step{instance: i, action: a.kind, requested: a.explicit, reason: a.reason}
	case view.BusyWith(i) != "":
		return waitFor(view, i)
	}
	st := s.placeWithGroup(ctx, c, planner, v, i, tried)
	if st.action == api.EvacuationStop && (a.explicit || tried != nil) {
		st.action = api.EvacuationFail
	}
	return st
}

// place returns the step that moves an instance. If no member can take it, the step stops it, or waits if that may change.
// exclude is that of placement.Move.
func (s *Service) place(
	ctx context.Context, c *checks, planner *placement.Planner, i *state.Instance, tried *attempt, exclude func(*state.Member) string,
) step {
	view, isTransient, hint := c.view, false, ""
	move := placement.Move{Instance: i, Exclude: exclude, Verify: func(ctx context.Context, m *state.Member) (map[string]int64, error) {
		if tried.hasFailed(m) {
			return nil, errors.New("the move to it has failed")
		}
		needed, err := c.verify(ctx, i, m)
		isTransient = isTransient || s.isBusy(i, err) || isRestarting(view, i, err)
		if err != nil && hint == "" {
			hint = api.AsError(err).Hint
		}
		return needed, err
	}}
	move.Memory, move.Disk = c.footprint(ctx, i)
	d, err := planner.Place(ctx, move)
	d.Excluded = slices.DeleteFunc(d.Excluded, func(e placement.Exclusion) bool { return e.Member == view.MemberName(i.MemberID) })
	switch {
	case err != nil:
		return step{instance: i, action: api.EvacuationStop, reason: err.Error()}
	case d.Member != nil:
		return step{instance: i, action: api.EvacuationMigrate, target: d.Member, reason: d.Reason, excluded: d.Excluded}
	case isTransient || d.MayChange():
		return step{instance: i, action: api.EvacuationWait, reason: "no member can take it at the moment (" + d.Explain() + ")", excluded: d.Excluded}
	}
	return step{instance: i, action: api.EvacuationStop, reason: "no member can take it (" + d.Explain() + ")", hint: hint, excluded: d.Excluded}
}

// isRestarting reports whether the refusal of a move says that its target or the quorum is gone for the moment. A target that
// is still mounting its pools is unavailable, but so is an instance whose own pool has failed.
func isRestarting(view *state.View, i *state.Instance, err error) bool {
	if !errors.Is(err, api.Unavailable) {
		transient := []api.Reason{api.MemberOffline, api.ShuttingDown, api.NoQuorum, api.MemberBehind}
		return slices.ContainsFunc(transient, func(reason api.Reason) bool { return errors.Is(err, reason) })
	}
	_, devices := view.Expand(i)
	for _, device := range devices {
		if pool, ok := view.Pool(device["pool"]); ok && pool.Members[i.MemberID].Status != state.EntityCreated {
			return false
		}
	}
	return true
}

// isBusy reports whether another operation on an instance or its volumes explains the refusal of its move.
func (s *Service) isBusy(i *state.Instance, err error) bool {
	view := s.cfg.Store.Local()
	now, ok := view.Instance(i.ID)
	return errors.Is(err, api.InstanceBusy) || errors.Is(err, api.VolumeBusy) ||
		ok && errors.Is(err, api.Conflict) && now.Operation().Kind == "" && view.BusyWith(now) != ""
}

// departure returns the move of an evacuated instance. The instance keeps an earlier origin until it returns there.
func departure(view *state.View, i *state.Instance, target *state.Member) instances.MoveRequest {
	origin, ok := view.MemberByName(i.Config[state.EvacuationOriginKey])
	if !ok {
		origin, ok = view.Member(i.MemberID)
	}
	req := instances.MoveRequest{Member: target.ID, Restart: true}
	if ok && origin.ID != target.ID {
		req.Config = map[string]string{state.EvacuationOriginKey: origin.Name}
	}
	return req
}

// planReturn returns the step for an instance that belongs on a member.
func planReturn(view *state.View, i *state.Instance, home *state.Member) step {
	switch owner, ok := view.Member(i.MemberID); {
	case !ok || owner.Offline:
		return step{instance: i, action: api.EvacuationFail, reason: fmt.Sprintf("its member %q is offline", view.MemberName(i.MemberID))}
	case view.BusyWith(i) != "":
		return waitFor(view, i)
	}
	return step{instance: i, action: api.EvacuationMigrate, target: home}
}

func waitFor(view *state.View, i *state.Instance) step {
	return step{instance: i, action: api.EvacuationWait, reason: fmt.Sprintf("it is busy running a %q operation", view.BusyWith(i))}
}

// maxListed bounds the lines of notes and errors.
const maxListed = 20

// explainStops returns why instances stay on their member although no user has asked for that. It reports the same as
// progress, because Incus's client shows nothing else.
func explainStops(steps []step, progress func(string)) (notes []string) {
	byReason := map[string][]*state.Instance{}
	for _, st := range steps {
		if !st.requested {
			byReason[st.reason] = append(byReason[st.reason], st.instance)
		}
	}
	for _, reason := range slices.Sorted(maps.Keys(byReason)) {
		notes = append(notes, fmt.Sprintf("Not moving %s: %s", instances.Summarize(byReason[reason]), reason))
	}
	notes = truncate(notes)
	for _, note := range notes {
		progress(note)
	}
	return notes
}

func truncate(lines []string) []string {
	if len(lines) <= maxListed {
		return lines
	}
	return append(lines[:maxListed], fmt.Sprintf("and %d more", len(lines)-maxListed))
}

func describe(i *state.Instance) string { return fmt.Sprintf("%q in project %q", i.Name, i.Project) }
