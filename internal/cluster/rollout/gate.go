package rollout

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"incusd/api"
	"incusd/internal/base/collect"
	"incusd/internal/doctor/findings"
	"incusd/internal/membership"
	"incusd/internal/state"
	"incusd/internal/workload/evacuation"
	"incusd/internal/workload/instances"
)

// This file has the conditions of the gate, as pure functions.

// An obstacle is a condition that does not hold. The zero value stands for none.
type obstacle struct {
	text, remedy string
	// awaitsRounds says that the first round of a replica may remove the obstacle.
	awaitsRounds bool
	// exited has the IDs of the instances whose exit is the obstacle.
	exited []string
}

func (o obstacle) exists() bool { return o.text != "" }

// memberObstacle returns why the member whose turn it is must not go down, judged by the other members and the votes.
func memberObstacle(view *state.View, r *state.Rollout, sv survey) obstacle {
	if joining := view.Joining(); len(joining) > 0 {
		return obstacle{text: joining[0].Name + " is joining", remedy: "let the join end"}
	}
	due := r.Turn().Member
	for _, m := range view.Members() {
		if slices.Contains(r.Skipped, m.ID) {
			continue
		}
		if o := unavailability(m, sv); o.exists() {
			return o
		}
		if m.ID != due && !sv.staysUp(m.ID) {
			return obstacle{text: "a hook is still running on " + m.Name, remedy: "let it end, or end it on that host"}
		}
		if m.Maintenance == state.MaintenanceEvacuated && slices.Contains(r.Displaced, m.ID) && !hasTurnAhead(r, m.ID) {
			return obstacle{text: "healing or a shutdown has evacuated " + m.Name, remedy: "find the cause, and run incus cluster restore " + m.Name}
		}
		isOwnEvacuation := m.ID == due && r.Step == api.RolloutStepEvacuate && r.Turn().Evacuated
		if m.Maintenance != "" && m.Maintenance != state.MaintenanceEvacuated && !isOwnEvacuation {
			return obstacle{text: m.Name + " is " + string(m.Maintenance), remedy: "see incus operation list, and let that end"}
		}
	}
	if !membership.RolesSettled(view) {
		return obstacle{text: "the database roles are changing", remedy: "see incus cluster role explain"}
	}
	if due != "" && !view.HasQuorumWithout(due, sv.staysUp) && !(r.AllowOutage && hasOneVoter(view)) {
		text := "the voters would have no quorum without " + view.MemberName(due)
		return obstacle{text: text, remedy: "start the offline voters, or add a member"}
	}
	return obstacle{}
}

// hasTurnAhead reports whether a member's turn has yet to end.
func hasTurnAhead(r *state.Rollout, member string) bool {
	return slices.ContainsFunc(r.Turns, func(t state.RolloutTurn) bool { return t.Member == member && t.Outcome == "" })
}

// unavailability returns why a member does not count as online.
func unavailability(m *state.Member, sv survey) obstacle {
	remedy := fmt.Sprintf("start %[1]s, or continue without it: incus cluster rollout skip %[1]s", m.Name)
	switch err := sv.silent[m.ID]; {
	case m.Removal != nil:
		return obstacle{text: m.Name + " is being removed", remedy: "let the removal end"}
	case m.Offline:
		return obstacle{text: m.Name + " is offline", remedy: remedy}
	case m.Stopping, errors.Is(err, api.ShuttingDown):
		return obstacle{text: m.Name + " is restarting", remedy: remedy}
	case errors.Is(err, api.MemberBehind), errors.Is(err, api.NoQuorum), errors.Is(err, api.DiskFull):
		return obstacle{text: m.Name + " has not caught up with the leader", remedy: "see incus cluster doctor"}
	case !sv.answers(m.ID):
		return obstacle{text: m.Name + " does not answer", remedy: remedy}
	}
	return obstacle{}
}

// hasOneVoter reports whether no member of the cluster can be spared by design, as in a cluster of one or two.
func hasOneVoter(view *state.View) bool {
	return len(slices.DeleteFunc(view.Servers(), func(s state.Server) bool { return !s.Voter })) == 1
}

// containerObstacle returns the first container that is not as it was at the start of the rollout. previous is the survey before
// sv, or empty.
func containerObstacle(view *state.View, r *state.Rollout, sv, previous survey, now time.Time) obstacle {
	var exited []*state.Instance
	for _, id := range slices.Sorted(maps.Keys(r.Expected)) {
		i, exists := view.Instance(id)
		expected := r.Expected[id]
		if !exists || expected.Waived || i.Phase == state.InstanceDeleting || isSetAside(view, r, i.MemberID) {
			continue
		}
		if c, _ := sv.container(i); expected.Healthy && c.Health == "" && view.SettingsHash(i) != expected.Settings {
			expected.Healthy = false // a user has removed its check
		}
		o := runObstacle(i, expected, sv, previous)
		if !o.exists() && expected.Protected {
			o = protectionObstacle(view, r, i, sv, now)
		}
		switch {
		case !o.exists():
		case !i.Running:
			exited = append(exited, i)
		default:
			o.text = fmt.Sprintf("%s on %s %s", nameOf(i), view.MemberName(i.MemberID), o.text)
			return o
		}
	}
	if len(exited) == 0 {
		return obstacle{}
	}
	return obstacle{
		text: "the container of " + instances.Summarize(exited) + " has exited", remedy: "start it with incus start, unless it may stay stopped",
		exited: collect.Map(exited, func(i *state.Instance) string { return i.ID }),
	}
}

// isSetAside reports whether nothing is expected of a member: it is skipped, or evacuated by a user or for its turn.
func isSetAside(view *state.View, r *state.Rollout, member string) bool {
	m, ok := view.Member(member)
	isDisplaced := slices.Contains(r.Displaced, member) && member != r.Turn().Member
	return !ok || m.Maintenance == state.MaintenanceEvacuated && !isDisplaced || slices.Contains(r.Skipped, member)
}

func runObstacle(i *state.Instance, expected state.Expectation, sv, previous survey) obstacle {
	target := i.Name + api.ProjectFlag(i.Project)
	remedy := fmt.Sprintf("see incus info %[1]s; repair it, or exclude it with incus stop %[1]s", target)
	c, runs := sv.container(i)
	before, ran := previous.container(i)
	switch {
	case !runs, c.InTransition:
		return obstacle{text: "is not running", remedy: remedy}
	case ran && !before.InTransition && before.PID != c.PID:
		return obstacle{text: "has restarted", remedy: remedy}
	case expected.Healthy && c.Health != api.HealthHealthy:
		return obstacle{text: "is not healthy (" + cmp.Or(c.Health, api.HealthStarting) + ")", remedy: remedy}
	}
	return obstacle{}
}

// protectionObstacle returns why an instance is not protected, unless a member that is set aside explains that.
func protectionObstacle(view *state.View, r *state.Rollout, i *state.Instance, sv survey, now time.Time) obstacle {
	replication, ok := view.Replication(i.ID)
	if !ok || !replication.Protection.Auto {
		return obstacle{}
	}
	failover, reason := view.FailoverState(replication, now)
	switch {
	case failover == api.FailoverProtected, failover == api.FailoverPaused:
		return obstacle{}
	case replication.Holder != "" && isSetAside(view, r, replication.Holder) && replication.NextHolder == "":
		return obstacle{}
	case !view.HasQuorumWithout(i.MemberID, sv.answers): // memberObstacle has accepted the members that are missing
		return obstacle{}
	}
	return obstacle{
		text:   "is not protected (" + cmp.Or(reason, strings.ToLower(failover)) + ")",
		remedy: "see incus replica show " + i.Name + api.ProjectFlag(i.Project), awaitsRounds: true,
	}
}

// doneObstacle returns a problem of a member whose turn is done: another version than that of the upgrade, or an error of its host.
func doneObstacle(view *state.View, r *state.Rollout, sv survey) obstacle {
	for _, turn := range r.Turns {
		status, answers := sv.statuses[turn.Member]
		if !answers || turn.Outcome != api.RolloutStepDone || slices.Contains(r.Skipped, turn.Member) {
			continue
		}
		if name := view.MemberName(turn.Member); r.Action == api.RolloutUpgrade && status.Build != r.Version() {
			return obstacle{
				text:   fmt.Sprintf("%s runs version %s instead of %s", name, status.Build, r.Version()),
				remedy: "install the package on that host, or continue without it: incus cluster rollout skip " + name,
			}
		}
		if o := hostObstacle(view, r, turn, status.Host); o.exists() {
			return o
		}
	}
	return obstacle{}
}

// hostObstacle returns an error of a member's host checks that is new since the start of the rollout. The doctor reports such an
// error less severely while the member has no instances.
func hostObstacle(view *state.View, r *state.Rollout, turn state.RolloutTurn, host *api.MemberHost) obstacle {
	name := view.MemberName(turn.Member)
	if host == nil {
		return obstacle{}
	}
	if host.Pending {
		return obstacle{text: name + " is checking its host", remedy: "check the load of that host"}
	}
	for _, p := range hostErrors(host) {
		if !slices.Contains(turn.HostErrors, p.Code) && !slices.Contains(r.Ignore, p.Code) {
			return obstacle{text: fmt.Sprintf("%s has the new problem %s: %s", name, p.Code, p.Cause), remedy: fixOrIgnore(p.Code)}
		}
	}
	return obstacle{}
}

func hostErrors(host *api.MemberHost) []api.HostProblem {
	if host == nil {
		return nil
	}
	return collect.Filter(host.Problems, func(p api.HostProblem) bool { return p.Severity == api.SeverityError })
}

func fixOrIgnore(code string) string {
	return "see incus cluster doctor, and fix that or add --ignore " + code + " to the next command"
}

// linkFindings name both ends of a connection, so one skipped member explains them. Other findings list the members that each
// have the problem.
var linkFindings = []findings.Code{
	findings.OneWay, findings.LinkBroken, findings.LinkMTU, findings.MemberRefuses, findings.TunnelBlocked, findings.TunnelMTU,
	findings.MeshLinkDown,
}

// findingObstacles returns the doctor's errors, and its findings about members that are behind. It omits the ignored codes,
// findings about the skipped members, and those that the rollout cannot have caused or that containerObstacle judges.
func findingObstacles(view *state.View, r *state.Rollout, diagnosis api.Diagnosis) (all []obstacle) {
	isSkipped := func(name string) bool {
		m, ok := view.MemberByName(name)
		return ok && slices.Contains(r.Skipped, m.ID)
	}
	for _, f := range diagnosis.Findings {
		isExempt := f.Code == string(findings.OverlayUnencrypted) || f.Code == string(findings.InstanceDown)
		blocks := f.Severity == api.SeverityError && !isExempt || f.Code == string(findings.Lag)
		skipped := len(collect.Filter(f.Members, isSkipped))
		isExplained := skipped > 0 && (skipped == len(f.Members) || slices.Contains(linkFindings, findings.Code(f.Code)))
		if blocks && !slices.Contains(r.Ignore, f.Code) && !isExplained && !concernsUnusedOverlay(view, f) {
			all = append(all, obstacle{
				text:   fmt.Sprintf("the doctor reports %s: %s", f.Code, f.Cause),
				remedy: fixOrIgnore(f.Code),
			})
		}
	}
	return all
}

// concernsUnusedOverlay reports whether a finding says that a member has not been able to use an overlay, or the mesh, since it
// joined. Such a member gets no container on the overlay, so a rollout risks nothing there, and its reboot may be the remedy.
func concernsUnusedOverlay(view *state.View, f api.Finding) bool {
	network, isEntity := view.Entity(f.EntityID)
	return slices.ContainsFunc(f.Members, func(name string) bool {
		m, ok := view.MemberByName(name)
		if !ok {
			return false
		}
		switch findings.Code(f.Code) {
		case findings.EntityErrored:
			return isEntity && network.IsMissingOn(m.ID)
		case findings.MeshProblem, findings.MeshLinkDown, findings.TunnelBlocked:
			return m.MeshPending
		}
		return false
	})
}

// rebootObstacle returns what remains to be done between the evacuation of the member whose turn it is, and its reboot.
func rebootObstacle(view *state.View, r *state.Rollout, sv survey, now time.Time) obstacle {
	m, _ := view.Member(r.Turn().Member)
	if o := unavailability(m, sv); o.exists() {
		return o
	}
	running := slices.DeleteFunc(view.InstancesOn(m.ID), func(i *state.Instance) bool {
		_, runs := sv.container(i)
		return !runs
	})
	if len(running) > 0 && !m.RunsInstances() {
		return obstacle{text: "stopping " + instances.Summarize(running), remedy: "stop it with incus stop --force"}
	}
	if awaited := evacuation.AwaitedReplicas(view, now); len(awaited) > 0 {
		text := "the replica of " + instances.Summarize(awaited) + " awaits its first round"
		return obstacle{text: text, remedy: "see incus replica list --all-projects", awaitsRounds: true}
	}
	return obstacle{}
}

func nameOf(i *state.Instance) string { return listed(i, "").String() }

func listed(i *state.Instance, reason string) api.RolloutInstance {
	return api.RolloutInstance{Project: i.Project, Name: i.Name, Reason: reason}
}
