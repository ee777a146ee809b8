package rollout

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"incusd/api"
	"incusd/internal/base/collect"
	"incusd/internal/peer"
	"incusd/internal/raftstore"
	"incusd/internal/shared/textfmt"
	"incusd/internal/state"
	"incusd/internal/workload/evacuation"
)

// A planner builds the plan of a rollout, and the command that would start it.
type planner struct {
	view *raftstore.View
	// hosts has the reports of the members that have answered, by ID.
	hosts  map[string]HostReport
	survey survey
	plan   api.RolloutPlan
	start  state.RolloutStart
}

// Plan returns what Start would do. It changes nothing, and blocks while it asks the members.
func (s *Service) Plan(ctx context.Context, post api.RolloutPost) (api.RolloutPlan, error) {
	p, err := s.plan(ctx, post)
	if err != nil {
		return api.RolloutPlan{}, err
	}
	if len(p.plan.Members) == 0 {
		return p.plan, nil
	}
	r := &state.Rollout{RolloutOrder: p.start.RolloutOrder}
	for _, o := range findingObstacles(p.view.View, r, s.cfg.Diagnose(ctx, p.view)) {
		p.notef("The gate stays closed while %s; fix that, or use --ignore", o.text)
	}
	return p.plan, nil
}

func (s *Service) plan(ctx context.Context, post api.RolloutPost) (*planner, error) {
	order, err := s.parseOrder(post)
	if err != nil {
		return nil, err
	}
	view, err := s.cfg.ReadWithin(ctx, storeTimeout)
	if err != nil {
		return nil, err
	}
	if err := checkCluster(view.View, order); err != nil {
		return nil, err
	}
	members, err := selectMembers(view.View, view.Leader, post.Members)
	if err != nil {
		return nil, err
	}
	p := &planner{view: view, hosts: s.hosts(ctx, members), survey: s.survey(ctx, view.View)}
	if err := p.checkAnswers(members); err != nil {
		return nil, err
	}
	p.start.RolloutOrder = order
	p.plan = api.RolloutPlan{Action: order.Action, Version: order.Version(), Members: []api.RolloutPlanMember{}}
	members = slices.DeleteFunc(members, func(m *state.Member) bool { return p.omits(m, post.IfNeeded) })
	if len(members) == 0 {
		if order.Action == api.RolloutUpgrade && view.HoldsFormat() {
			p.notef("The store format is still held; to release it: incus cluster rollout finish")
		}
		return p, nil
	}
	for _, planned := range peer.All(members, func(m *state.Member) ([]api.ClusterEvacuationStep, error) {
		if order.Action == api.RolloutUpgrade || !p.survey.answers(m.ID) || m.Maintenance == state.MaintenanceEvacuated {
			return nil, nil
		}
		return s.cfg.Evacuation.PlanOn(ctx, view.View, m, "")
	}) {
		if planned.Err != nil {
			return nil, fmt.Errorf("plan the evacuation of %s: %w", planned.Member.Name, planned.Err)
		}
		p.addMember(planned.Member, planned.Value, s.cfg.Now())
	}
	p.addInstances(s.cfg.Now())
	for _, m := range view.Members() {
		if o := unavailability(m, p.survey); o.exists() {
			p.notef("The gate stays closed while %s; %s", o.text, o.remedy)
		}
	}
	return p, nil
}

// checkCluster returns why no rollout can start.
func checkCluster(view *state.View, order state.RolloutOrder) error {
	if !view.Cluster().Enabled {
		return api.NotClustered
	}
	return view.CheckRolloutStart(order.Packages)
}

// checkAnswers fails if an online member has not answered, because its host would be unchecked and its containers unguarded.
func (p *planner) checkAnswers(selected []*state.Member) error {
	for _, m := range p.view.Members() {
		_, isDescribed := p.hosts[m.ID]
		isSelected := slices.ContainsFunc(selected, func(other *state.Member) bool { return other.ID == m.ID })
		if !m.Offline && (!p.survey.answers(m.ID) || isSelected && !isDescribed) {
			return api.Errorf(api.MemberOffline, "Cluster member %q does not answer, or is behind", m.Name).
				WithHint("see incus cluster doctor; try again when the member has caught up, or is shown as offline")
		}
	}
	return nil
}

func (p *planner) notef(format string, args ...any) {
	p.plan.Notes = append(p.plan.Notes, fmt.Sprintf(format, args...))
}

// refuse adds a problem of a member.
func (p *planner) refuse(m *state.Member, err error) {
	problem := *api.AsError(err)
	problem.Message = "On " + m.Name + ", " + problem.Message
	problem.Hint = problem.NextStep()
	p.plan.Problems = append(p.plan.Problems, problem)
}

// omits reports whether a member needs no turn.
func (p *planner) omits(m *state.Member, ifNeeded bool) bool {
	host, answers := p.hosts[m.ID]
	switch {
	case ifNeeded && !answers:
		p.notef("%s is left out: it does not answer, so it is unknown whether it needs a reboot", m.Name)
	case ifNeeded && host.PendingReboot == "":
	case answers && p.start.Action == api.RolloutUpgrade && host.Build == p.plan.Version:
		p.notef("%s is left out: it runs version %s already", m.Name, host.Build)
	default:
		return false
	}
	return true
}

// addMember adds the turn of a member, whose evacuation would take these steps.
func (p *planner) addMember(m *state.Member, steps []api.ClusterEvacuationStep, now time.Time) {
	host, answers := p.hosts[m.ID]
	turn := api.RolloutPlanMember{
		Name: m.Name, Role: roleOf(p.view.View, p.view.Leader, m), Build: host.Build, PendingReboot: host.PendingReboot,
		KeepsQuorum: p.view.HasQuorumWithout(m.ID, p.survey.answers),
	}
	turn.Hooks = collect.Filter(hooksOf[p.start.Action], func(name string) bool { return slices.Contains(host.Hooks, name) })
	turn.IgnoredFiles = host.Ignored
	if host.Work != "" {
		p.notef("The turn of %s waits for its running work: %s", m.Name, host.Work)
	}
	if answers {
		p.checkHost(m, host)
	}
	switch {
	case turn.KeepsQuorum:
	case hasOneVoter(p.view.View):
		p.plan.Outages = append(p.plan.Outages, m.Name+" is the only voter, so the voters have no quorum without it")
	default:
		p.refuse(m, api.Errorf(api.QuorumNeeded, "the turn would leave the voters without a quorum").WithHint("start the offline members first"))
	}
	for _, step := range steps {
		p.addStep(m, &turn, step)
	}
	p.addUnprotected(m, &turn, now)
	p.plan.Members = append(p.plan.Members, turn)
	p.start.Members = append(p.start.Members, m.ID)
	for _, problem := range hostErrors(p.survey.statuses[m.ID].Host) {
		collect.Put(&p.start.HostErrors, m.ID, collect.Union(p.start.HostErrors[m.ID], problem.Code))
	}
}

// checkHost adds the problems that would make a member's turn fail.
func (p *planner) checkHost(m *state.Member, host HostReport) {
	if err := host.Unusable[p.start.Action]; err != nil {
		p.refuse(m, err)
	}
	if p.start.Action != api.RolloutUpgrade {
		return
	}
	pkg, err := packageFor(p.start.Packages, host.Architecture)
	// Both directories may be on one file system, and dpkg keeps the old files until it has unpacked the new ones.
	switch needed := pkg.Size + pkg.InstalledSize; {
	case err != nil:
		p.refuse(m, err)
	case host.PackageSpace >= 0 && host.PackageSpace < pkg.Size:
		p.refuse(m, errNoRoom("the state directory", host.PackageSpace, pkg.Size))
	case host.ProgramSpace >= 0 && host.ProgramSpace < needed:
		p.refuse(m, errNoRoom("the directory of the daemon's program", host.ProgramSpace, needed))
	}
}

func errNoRoom(where string, free, needed int64) error {
	return api.Errorf(api.DiskFull, "%s has room for %s, and the package needs %s",
		where, textfmt.DecimalSize(free), textfmt.DecimalSize(needed)).WithHint("free some space there")
}

// addStep adds what the evacuation of a member would do with an instance.
func (p *planner) addStep(m *state.Member, turn *api.RolloutPlanMember, step api.ClusterEvacuationStep) {
	i, exists := p.view.InstanceNamed(step.Project, step.Instance)
	if !exists {
		return
	}
	if step.Unprotected != "" {
		turn.Unprotected = append(turn.Unprotected, listed(i, step.Unprotected))
	}
	entry := listed(i, step.Reason)
	switch step.Action {
	case api.EvacuationMigrate, api.EvacuationWait:
		entry.Target = step.Target
		turn.Moves = append(turn.Moves, entry)
		if step.Outage != "" {
			p.plan.Outages = append(p.plan.Outages, fmt.Sprintf("%s on %s would lose its network: %s", entry, m.Name, step.Outage))
		}
	case api.EvacuationFail:
		p.refuse(m, api.Errorf(api.Unavailable, "%s must move, and %s", entry, step.Reason).
			WithHint("make room, or let it stop: incus config set %s cluster.evacuate=stop%s", i.Name, api.ProjectFlag(i.Project)))
	case api.EvacuationStop, api.EvacuationForceStop:
		if !i.Running {
			return
		}
		turn.Stops = append(turn.Stops, entry)
		if !evacuation.AsksToStop(p.view.View, i) || step.Obstacle != "" {
			p.plan.Outages = append(p.plan.Outages, fmt.Sprintf("%s on %s would stop: %s", entry, m.Name, step.Reason))
		}
	}
}

// addUnprotected adds the protected instances that lose their protection because no voter can be spared during a member's turn.
func (p *planner) addUnprotected(m *state.Member, turn *api.RolloutPlanMember, now time.Time) {
	voters := collect.Filter(p.view.Servers(), func(s state.Server) bool { return s.Voter })
	if len(p.survey.statuses)-2 > len(voters)/2 { // a stand-by replaces the member
		return
	}
	known := collect.Set(collect.Map(slices.Concat(turn.Unprotected, turn.Stops), api.RolloutInstance.String))
	for _, r := range p.view.Replications() {
		i, _ := p.view.Instance(r.Instance)
		if failover, _ := p.view.FailoverState(r, now); failover == api.FailoverProtected && !known[nameOf(i)] {
			turn.Unprotected = append(turn.Unprotected, listed(i, "while "+m.Name+" is down, the cluster has no quorum without the owner"))
		}
	}
	slices.SortFunc(turn.Unprotected, func(a, b api.RolloutInstance) int { return strings.Compare(a.String(), b.String()) })
}

// addInstances records which instances are healthy, and lists those that are broken already.
func (p *planner) addInstances(now time.Time) {
	for _, i := range p.view.Instances("") {
		if !i.Running || i.Phase != state.InstanceCreated {
			continue
		}
		c, runs := p.survey.container(i)
		var problem string
		switch {
		case !runs && p.view.BusyWith(i) == "": // a busy one may be in the restart of a move or an update
			p.start.Down = append(p.start.Down, i.ID)
			problem = cmp.Or(i.Failure, "it is not running")
		case c.Health == api.HealthHealthy:
			p.start.Healthy = append(p.start.Healthy, i.ID)
		case c.Health != "":
			problem = "its health is " + c.Health
		}
		if r, ok := p.view.Replication(i.ID); ok && problem == "" {
			if failover, reason := p.view.FailoverState(r, now); failover == api.FailoverUnprotected {
				problem = "it is not protected: " + reason
			}
		}
		if problem != "" {
			p.plan.Broken = append(p.plan.Broken, listed(i, problem))
		}
	}
}
