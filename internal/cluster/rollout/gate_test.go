package rollout

import (
	"strings"
	"testing"
	"time"

	"incusd/api"
	"incusd/internal/controller/controllertest"
	"incusd/internal/doctor/findings"
	"incusd/internal/state"
)

// A scenario is a healthy cluster of three voters at the gate before the reboot of m2. m1 leads, and runs the instance web.
type scenario struct {
	controllertest.Rows
	m1, m2, m3 *state.Member
	web        *state.Instance
	rollout    *state.Rollout
	survey     survey
}

func newScenario() *scenario {
	rows, members := controllertest.Cluster()
	rows["cluster"] = []any{state.Cluster{ID: "cluster-1", Enabled: true, Leader: "id-1"}}
	s := &scenario{
		Rows: rows, m1: members[0], m2: members[1], m3: members[2], web: rows.AddInstance("web", "id-1"),
		rollout: rolloutAt(api.RolloutStepGate), survey: survey{statuses: map[string]Status{}, silent: map[string]error{}},
	}
	for _, m := range members {
		rows.Add("server", state.Server{ID: m.ID, Voter: true})
		s.survey.statuses[m.ID] = Status{Containers: map[string]Container{}}
	}
	s.observe(Container{PID: 100, Health: api.HealthHealthy})
	return s
}

// rolloutAt returns a running rollout at a step of m2, which m3 follows.
func rolloutAt(step state.RolloutStep) *state.Rollout {
	order := state.RolloutOrder{
		ID: "r1", Action: api.RolloutReboot, Settle: 30 * time.Second, Timeout: time.Hour, Packages: []api.RolloutPackage{{Version: "9.0.0"}},
	}
	turns := []state.RolloutTurn{{Member: "id-2"}, {Member: "id-3"}}
	return &state.Rollout{RolloutOrder: order, Status: api.RolloutRunning, Step: step, Turns: turns}
}

// observe sets what m1 reports about web.
func (s *scenario) observe(c Container) { s.survey.statuses["id-1"].Containers["web"] = c }

func (s *scenario) stopContainer() { delete(s.survey.statuses["id-1"].Containers, "web") }

func (s *scenario) silence(m *state.Member, err error) {
	delete(s.survey.statuses, m.ID)
	s.survey.silent[m.ID] = err
}

func (s *scenario) skip(m *state.Member) { s.rollout.Skipped = append(s.rollout.Skipped, m.ID) }

// keepOnlyM2 removes all members but m2.
func (s *scenario) keepOnlyM2() {
	s.Rows = controllertest.Rows{
		"cluster": {state.Cluster{ID: "cluster-1", Enabled: true, Leader: "id-2"}},
		"member":  {s.m2}, "server": {state.Server{ID: "id-2", Voter: true}},
	}
}

type gateCase struct {
	name   string
	change func(*scenario)
	// want is the beginning of the obstacle's text; empty for an open gate.
	want string
}

func runGateCases(t *testing.T, find func(*scenario, *state.View) obstacle, prepare func(*scenario), cases []gateCase) {
	t.Helper()
	for _, test := range cases {
		s := newScenario()
		prepare(s)
		test.change(s)
		o := find(s, s.View(t))
		if !strings.HasPrefix(o.text, test.want) || o.exists() != (test.want != "") || o.exists() != (o.remedy != "") {
			t.Errorf("%s: got %+v, want %q", test.name, o, test.want)
		}
	}
}

func unchanged(*scenario) {}

func TestGateRequiresTheOtherMembers(t *testing.T) {
	const noQuorum = "the voters would have no quorum without m2"
	evacuating := func(s *scenario) {
		s.rollout.Step, s.m2.Maintenance = api.RolloutStepEvacuate, state.MaintenanceEvacuating
	}
	displaced := func(s *scenario) {
		s.m3.Maintenance, s.rollout.Displaced = state.MaintenanceEvacuated, []string{"id-3"}
	}
	runsHook := func(s *scenario) { s.survey.statuses["id-3"] = Status{RunsHook: true} }
	skippedAndDead := func(s *scenario) { s.skip(s.m3); s.silence(s.m3, api.Unavailable) }
	find := func(s *scenario, view *state.View) obstacle { return memberObstacle(view, s.rollout, s.survey) }
	runGateCases(t, find, unchanged, []gateCase{
		{"healthy", unchanged, ""},
		{"offline", func(s *scenario) { s.m3.Offline = true }, "m3 is offline"},
		{"the due member is offline", func(s *scenario) { s.m2.Offline = true }, "m2 is offline"},
		{"silent", func(s *scenario) { s.silence(s.m3, api.Unavailable) }, "m3 does not answer"},
		{"behind", func(s *scenario) { s.silence(s.m3, api.MemberBehind) }, "m3 has not caught up"},
		{"stopping", func(s *scenario) { s.m3.Stopping = true }, "m3 is restarting"},
		{"shutting down", func(s *scenario) { s.silence(s.m3, api.ShuttingDown) }, "m3 is restarting"},
		{"a removal", func(s *scenario) { s.m3.Removal = &state.Removal{} }, "m3 is being removed"},
		{"a join", func(s *scenario) { s.m3.State = state.MemberJoining }, "m3 is joining"},
		{"a restoration", func(s *scenario) { s.m3.Maintenance = state.MaintenanceRestoring }, "m3 is restoring"},
		{"a user's evacuation in progress", evacuating, "m2 is evacuating"},
		{"its own evacuation", func(s *scenario) { evacuating(s); s.rollout.Turns[0].Evacuated = true }, ""},
		{"a user's evacuation", func(s *scenario) { s.m3.Maintenance = state.MaintenanceEvacuated }, ""},
		{"healed before its turn", displaced, ""},
		{"healed after its turn", func(s *scenario) { displaced(s); s.rollout.Turns[1].Outcome = api.RolloutStepDone }, "healing or a shutdown"},
		{"a hook elsewhere", runsHook, "a hook is still running on m3"},
		{"a pending promotion", func(s *scenario) { s.Rows["server"][2] = state.Server{ID: "id-3"} }, "the database roles are changing"},
		{"a skipped voter is up", func(s *scenario) { s.skip(s.m3) }, ""},
		{"a skipped voter is down", skippedAndDead, noQuorum},
		{"a skipped voter runs a hook", func(s *scenario) { s.skip(s.m3); runsHook(s) }, noQuorum},
		{"an outage does not cover a dead voter", func(s *scenario) { skippedAndDead(s); s.rollout.AllowOutage = true }, noQuorum},
		{"the last gate spares no member", func(s *scenario) { skippedAndDead(s); s.rollout.Current = 2 }, ""},
		{"the only voter", (*scenario).keepOnlyM2, noQuorum},
		{"the only voter, with an outage", func(s *scenario) { s.keepOnlyM2(); s.rollout.AllowOutage = true }, ""},
	})
}

func TestGateRequiresTheNewVersionOfMembersWhoseTurnIsDone(t *testing.T) {
	prepare := func(s *scenario) {
		s.rollout.Action, s.rollout.Current, s.rollout.Turns[0].Outcome = api.RolloutUpgrade, 1, api.RolloutStepDone
		s.survey.statuses["id-2"] = Status{Build: "8.0.0"}
	}
	find := func(s *scenario, view *state.View) obstacle { return doneObstacle(view, s.rollout, s.survey) }
	runGateCases(t, find, prepare, []gateCase{
		{"upgraded", func(s *scenario) { s.survey.statuses["id-2"] = Status{Build: "9.0.0"} }, ""},
		{"put back", unchanged, "m2 runs version 8.0.0 instead of 9.0.0"},
		{"skipped", func(s *scenario) { s.skip(s.m2) }, ""},
		{"removed", func(s *scenario) { delete(s.survey.statuses, "id-2") }, ""},
		{"a reboot", func(s *scenario) { s.rollout.Action = api.RolloutReboot }, ""},
	})
}

func TestGateRequiresContainersToBeAsAtTheStart(t *testing.T) {
	previous := newScenario().survey
	var replica *state.Replication
	prepare := func(s *scenario) {
		replica = s.Protect(s.web, "id-3")
		expected := state.Expectation{Settings: s.View(t).SettingsHash(s.web), Healthy: true, Protected: true}
		s.rollout.Expected = map[string]state.Expectation{"web": expected, "deleted": {}}
	}
	// stopped returns a change that also stops the container.
	stopped := func(change func(*scenario)) func(*scenario) {
		return func(s *scenario) { s.stopContainer(); change(s) }
	}
	lenient := func(s *scenario) {
		s.rollout.Expected["web"] = state.Expectation{Settings: s.rollout.Expected["web"].Settings}
	}
	unhealthy := func(s *scenario) { s.observe(Container{PID: 100, Health: api.HealthUnhealthy}) }
	unarmed := func(*scenario) { replica.Protection.Armed = false }
	evacuated := func(s *scenario) { s.m1.Maintenance = state.MaintenanceEvacuated }
	find := func(s *scenario, view *state.View) obstacle {
		return containerObstacle(view, s.rollout, s.survey, previous, time.Now())
	}
	runGateCases(t, find, prepare, []gateCase{
		{"as before", unchanged, ""},
		{"not started", stopped(unchanged), "web on m1 is not running"},
		{"exited", stopped(func(s *scenario) { s.web.Running = false }), "the container of"},
		{"still starting", func(s *scenario) { s.observe(Container{InTransition: true}) }, "web on m1 is not running"},
		{"a crash loop", func(s *scenario) { s.observe(Container{PID: 101, Health: api.HealthHealthy}) }, "web on m1 has restarted"},
		{"unhealthy", unhealthy, "web on m1 is not healthy (unhealthy)"},
		{"not yet checked", func(s *scenario) { s.observe(Container{PID: 100}) }, "web on m1 is not healthy (starting)"},
		{"unprotected", unarmed, "web on m1 is not protected (arming)"},
		{"broken at the start", func(s *scenario) { lenient(s); unhealthy(s); unarmed(s) }, ""},
		{"its holder is skipped", func(s *scenario) { unarmed(s); s.skip(s.m3) }, ""},
		{"no voter can be spared", func(s *scenario) { unarmed(s); s.silence(s.m2, api.Unavailable) }, ""},
		{"reconfigured and down", stopped(func(s *scenario) { s.web.Config["limits.cpu"] = "1" }), "web on m1 is not running"},
		{"reconfigured and unhealthy", func(s *scenario) { unhealthy(s); s.web.Config["limits.cpu"] = "1" }, "web on m1 is not healthy"},
		{"reconfigured and unprotected", func(s *scenario) { unarmed(s); s.web.Config["limits.cpu"] = "1" }, "web on m1 is not protected"},
		{"being deleted", stopped(func(s *scenario) { s.web.Phase = state.InstanceDeleting }), ""},
		{"on a skipped member", stopped(func(s *scenario) { s.skip(s.m1) }), ""},
		{"on an evacuated member", stopped(evacuated), ""},
		{"on a healed member", stopped(func(s *scenario) { evacuated(s); s.rollout.Displaced = []string{"id-1"} }), "web on m1 is not running"},
	})
}

func TestGateRequiresADiagnosisWithoutErrors(t *testing.T) {
	s := newScenario()
	s.skip(s.m3)
	s.rollout.Ignore = []string{string(findings.PoolDegraded)}
	view := s.View(t)
	for _, test := range []struct {
		severity string
		code     findings.Code
		members  string
		blocks   bool
	}{
		{api.SeverityError, findings.PoolFailed, "m1", true},
		{api.SeverityError, findings.PoolFailed, "", true},
		{api.SeverityWarning, findings.PoolFailed, "m1", false},
		{api.SeverityWarning, findings.Lag, "m1", true},
		{api.SeverityError, findings.PoolDegraded, "m1", false},
		{api.SeverityError, findings.OverlayUnencrypted, "", false}, // every upgraded overlay has it until the last member's turn
		{api.SeverityError, findings.PoolFailed, "m3", false},
		{api.SeverityError, findings.PoolFailed, "m1 m3", true},
		{api.SeverityError, findings.LinkBroken, "m1 m3", false},
		{api.SeverityError, findings.LinkBroken, "m1 m2", true},
	} {
		finding := api.Finding{Severity: test.severity, Code: string(test.code), Members: strings.Fields(test.members)}
		if got := findingObstacles(view, s.rollout, api.Diagnosis{Findings: []api.Finding{finding}}); len(got) > 0 != test.blocks {
			t.Errorf("%+v: got %+v", test, got)
		}
	}
}

func TestMemberThatHasNeverReachedTheMeshClosesNoGate(t *testing.T) {
	s := newScenario()
	s.m3.MeshPending = true
	view := s.View(t)
	for _, test := range []struct {
		code    findings.Code
		members string
		blocks  bool
	}{
		{findings.MeshProblem, "m3", false},
		{findings.MeshLinkDown, "m3 m1 m2", false},
		{findings.MeshProblem, "m2", true},
		{findings.MeshLinkDown, "m1 m2", true},
		{findings.LinkBroken, "m1 m3", true},
		{findings.EntityErrored, "m3", true},
	} {
		finding := api.Finding{Severity: api.SeverityError, Code: string(test.code), Members: strings.Fields(test.members)}
		if got := findingObstacles(view, s.rollout, api.Diagnosis{Findings: []api.Finding{finding}}); len(got) > 0 != test.blocks {
			t.Errorf("%+v: got %+v", test, got)
		}
	}
}

func TestOverlayClosesTheGateOnlyIfItsMemberHasHadIt(t *testing.T) {
	for _, hasHadIt := range []bool{true, false} {
		s := newScenario()
		part := state.EntityMember{Status: state.EntityUnavailable, NotCreated: !hasHadIt}
		s.Add("entity", &state.Entity{
			ID: "net0", Kind: state.EntityNetwork, Project: api.DefaultProject, Name: "net0", Created: true,
			Members: map[string]state.EntityMember{s.m3.ID: part},
		})
		finding := api.Finding{
			Severity: api.SeverityError, Code: string(findings.EntityErrored), Members: []string{"m3"}, EntityID: "net0",
		}
		if got := findingObstacles(s.View(t), s.rollout, api.Diagnosis{Findings: []api.Finding{finding}}); len(got) > 0 != hasHadIt {
			t.Errorf("has had it: %t; got %+v", hasHadIt, got)
		}
	}
}

func TestRebootWaitsForStopsAndFirstRounds(t *testing.T) {
	prepare := func(s *scenario) {
		s.rollout.Step, s.m2.Maintenance = api.RolloutStepReplicas, state.MaintenanceEvacuated
	}
	left := func(s *scenario) { s.AddInstance("db", "id-2") }
	find := func(s *scenario, view *state.View) obstacle {
		return rebootObstacle(view, s.rollout, s.survey, time.Now())
	}
	runGateCases(t, find, prepare, []gateCase{
		{"a container has stopped", left, ""},
		{"a container still runs", func(s *scenario) { left(s); s.survey.statuses["id-2"].Containers["db"] = Container{} }, "stopping "},
		{"the member does not answer", func(s *scenario) { s.silence(s.m2, api.Unavailable) }, "m2 does not answer"},
		{"a complete replica", func(s *scenario) { s.Protect(s.web, "id-3") }, ""},
		{"a new replica", func(s *scenario) { s.Protect(s.web, "id-3").Last = nil }, "the replica of "},
	})
}
