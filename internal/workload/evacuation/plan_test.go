package evacuation

import (
	"errors"
	"testing"

	"incusd/api"
	"incusd/internal/controller/controllertest"
	"incusd/internal/state"
)

// The expectations in this package are those of docs/reference/evacuation.md.

// A scenario is a cluster of three, in which m1 runs the instance web.
type scenario struct {
	controllertest.Rows
	members []*state.Member
	web     *state.Instance
}

func newScenario() scenario {
	rows, members := controllertest.Cluster()
	return scenario{rows, members, rows.AddInstance("web", "id-1")}
}

func TestEvacuationMovesOnlyWhatCanRunElsewhere(t *testing.T) {
	bridged := func(s scenario) {
		s.web.Devices["eth0"] = map[string]string{"type": "nic", "nictype": "bridged", "parent": "br0"}
	}
	for _, test := range []struct {
		name   string
		want   bool
		change func(scenario)
	}{
		{"running", true, func(scenario) {}},
		{"stopped", true, func(s scenario) { s.web.Running = false }},
		{"being deleted", false, func(s scenario) { s.web.Phase = state.InstanceDeleting }},
		{"only witnesses are left", false, func(s scenario) { s.members[1].Witness, s.members[2].Witness = true, true }},
		{"its profile says stop", false, func(s scenario) {
			s.Add("profile", state.Profile{Project: "default", Name: "pinned", Config: map[string]string{"cluster.evacuate": "stop"}})
			s.web.Profiles = []string{"pinned"}
		}},
		{"on a bridge of the host", false, bridged},
		{"on a managed bridge", true, func(s scenario) {
			bridged(s)
			s.Add("entity", state.Entity{ID: "br0", Kind: state.EntityNetwork, Project: "default", Name: "br0", Created: true})
		}},
	} {
		s := newScenario()
		test.change(s)
		if got := MovesOut(s.View(t), "id-1", ""); got != test.want {
			t.Errorf("%s: got %t", test.name, got)
		}
	}
}

func TestOnlyItsOwnKeyAsksToStopAnInstance(t *testing.T) {
	for value, want := range map[string]bool{"": false, "auto": false, "migrate": false, "stop": true, "force-stop": true} {
		s := newScenario()
		s.web.Config["cluster.evacuate"] = value
		s.web.Devices["data"] = map[string]string{"type": "disk", "source": "/srv", "path": "/srv"} // it stops anyway with auto
		if got := AsksToStop(s.View(t), s.web); got != want {
			t.Errorf("cluster.evacuate=%s: got %t", value, got)
		}
	}
}

func TestOutageIsAnUnrequestedStopOfARunningInstance(t *testing.T) {
	running, stopped := newScenario().web, newScenario().web
	stopped.Running = false
	harmless := []step{
		{instance: running, action: api.EvacuationMigrate}, {instance: stopped, action: api.EvacuationStop},
		{instance: running, action: api.EvacuationStop, requested: true},
	}
	if err := refuseOutage(harmless); err != nil {
		t.Error(err)
	}
	if err := refuseOutage(append(harmless, step{instance: running, action: api.EvacuationStop})); !errors.Is(err, api.Conflict) {
		t.Errorf("got %v, want a conflict", err)
	}
}

func TestInstanceKeepsItsOriginThroughFurtherEvacuations(t *testing.T) {
	for origin, want := range map[string]string{"": "m1", "m3": "m3", "m2": "", "removed": "m1"} {
		s := newScenario()
		s.web.Config[state.EvacuationOriginKey] = origin
		if got := departure(s.View(t), s.web, s.members[1]).Config[state.EvacuationOriginKey]; got != want {
			t.Errorf("a move from m1 to m2 changes the origin %q to %q, want %q", origin, got, want)
		}
	}
}

func TestRestoreBringsBackTheInstancesThatNameTheMember(t *testing.T) {
	for _, test := range []struct {
		name, mode, want string
		change           func(scenario)
	}{
		{"evacuated", "", api.EvacuationMigrate, func(scenario) {}},
		{"skipped", "skip", "", func(scenario) {}},
		{"origin is unset", "", "", func(s scenario) { clear(s.web.Config) }},
		{"another origin", "", "", func(s scenario) { s.web.Config[state.EvacuationOriginKey] = "m3" }},
		{"back already", "", "", func(s scenario) { s.web.MemberID = "id-2" }},
		{"busy", "", api.EvacuationWait, func(s scenario) { s.web.Pending.Kind = state.OperationRebuild }},
		{"owner is offline", "", api.EvacuationFail, func(s scenario) { s.members[0].Offline = true }},
	} {
		s := newScenario()
		s.web.Config[state.EvacuationOriginKey] = "m2"
		test.change(s)
		got := ""
		if view := s.View(t); MovesBack(view, "id-2", test.mode) {
			got = planReturn(view, s.web, s.members[1]).action
		}
		if got != test.want {
			t.Errorf("%s: got %q, want %q", test.name, got, test.want)
		}
	}
}

func TestOnlyTheRefusalsOfARestartingTargetAreRetried(t *testing.T) {
	for _, test := range []struct {
		refusal error
		ownPool state.EntityStatus
		want    bool
	}{
		{api.MemberOffline, state.EntityCreated, true},
		{api.ShuttingDown, state.EntityCreated, true},
		{api.MemberBehind, state.EntityCreated, true},
		{api.NoQuorum, state.EntityCreated, true},
		{api.Unavailable, state.EntityCreated, true},
		{api.Unavailable, state.EntityUnavailable, false},
		{api.DiskFull, state.EntityCreated, false},
		{errors.New("no such device"), state.EntityCreated, false},
	} {
		s := newScenario()
		s.Rows["entity"][0].(*state.Entity).Members["id-1"] = state.EntityMember{Status: test.ownPool}
		if got := isRestarting(s.View(t), s.web, test.refusal); got != test.want {
			t.Errorf("%v, while the source's pool is %s: got %t", test.refusal, test.ownPool, got)
		}
	}
}
