package doctor

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"incusd/api"
	"incusd/internal/controller/controllertest"
	"incusd/internal/state"
)

// threeVoters returns the rows of a cluster of three, in which m1 runs the instance web.
func threeVoters() (rows controllertest.Rows, members []*state.Member, web *state.Instance) {
	rows, members = controllertest.Cluster()
	for _, m := range members {
		rows.Add("server", state.Server{ID: m.ID, Voter: true})
	}
	return rows, members, rows.AddInstance("web", "id-1")
}

func TestLossOfAMemberIsPredicted(t *testing.T) {
	type scenario struct {
		rows  controllertest.Rows
		owner *state.Member
		web   *state.Instance
	}
	protected := func(s scenario) { s.rows.Protect(s.web, "id-2") }
	for _, test := range []struct {
		name, lost, silent string
		change             func(scenario)
		want               string
	}{
		{"no instance", "id-3", "", protected, "true"},
		{"the holder", "id-2", "", protected, "true"},
		{"stopped", "id-1", "", func(s scenario) { s.web.Running = false }, "true"},
		{"evacuated", "id-1", "", func(s scenario) { s.owner.Maintenance = state.MaintenanceEvacuated }, "true"},
		{"no replica", "id-1", "", func(scenario) {}, "true; web stays down: it has no replica"},
		{"protected", "id-1", "", protected, "true; web fails over to m2"},
		{
			"manual failover", "id-1", "", func(s scenario) { s.rows.Protect(s.web, "id-2").Protection = state.Protection{} },
			"true; web stays down: its replica needs incus replica promote",
		},
		{
			"an old replica", "id-1", "", func(s scenario) { s.rows.Protect(s.web, "id-2").Protection.Suspended = state.SuspendedByAge },
			"true; web stays down: the replica is older than",
		},
		{"a second voter is down", "id-1", "id-3", protected, "false; web stays down: the cluster would have no quorum"},
		{"the holder and the quorum", "id-2", "id-3", protected, "false; web stays down: its lease on m1 expires"},
		{"the quorum while the holder is down", "id-3", "id-2", protected, "false; web stays down: its lease on m1 expires"},
	} {
		rows, members, web := threeVoters()
		test.change(scenario{rows, members[0], web})
		view := rows.View(t)
		lost, _ := view.Member(test.lost)
		loss := predictLoss(view, lost, func(id string) bool { return id != test.silent }, time.Now())
		got := fmt.Sprint(loss.KeepsQuorum)
		for _, i := range loss.FailOver {
			got += fmt.Sprintf("; %s fails over to %s", i, i.Target)
		}
		for _, i := range loss.StayDown {
			got += fmt.Sprintf("; %s stays down: %s", i, i.Reason)
		}
		if !strings.HasPrefix(got, test.want) || strings.Count(got, "; web") != strings.Count(test.want, "; web") {
			t.Errorf("%s: got %q, want %q", test.name, got, test.want)
		}
	}
}

func TestRoomForAMembersInstancesComesFromItsEvacuationPlan(t *testing.T) {
	for _, test := range []struct {
		action        string
		err           error
		silent, stale bool
		want          string
	}{
		{action: api.EvacuationMigrate, want: `3 members: [] ""`},
		{action: api.EvacuationFail, want: `3 members: [web] ""`},
		{action: api.EvacuationWait, want: `3 members: [] "web: reason"`},
		{err: errors.New("no plan"), want: `3 members: [] "no plan"`},
		{action: api.EvacuationFail, silent: true, want: `2 members: [] "m3 does not answer"`},
		{stale: true},
	} {
		rows, members, _ := threeVoters()
		plan := func(context.Context, *state.View, *state.Member, string) ([]api.ClusterEvacuationStep, error) {
			return []api.ClusterEvacuationStep{{Project: api.DefaultProject, Instance: "web", Action: test.action, Reason: "reason"}}, test.err
		}
		diagnosis := api.Diagnosis{Stale: test.stale}
		for _, m := range members {
			diagnosis.Members = append(diagnosis.Members, api.DiagnosedMember{ID: m.ID, Name: m.Name, Report: &api.MemberReport{}})
		}
		if test.silent {
			diagnosis.Members[2].Report = nil
		}
		var got string
		if all := New(Config{PlanEvacuation: plan, Now: time.Now}).PredictLosses(t.Context(), rows.Store(t).Local(), diagnosis); all != nil {
			got = fmt.Sprintf("%d members: %v %q", len(all), all[0].NoRoom, all[0].RoomUnknown)
		}
		if got != test.want {
			t.Errorf("%+v: got %s", test, got)
		}
	}
}

func TestEvidenceHasTheRunningInstancesOfEachPlacementGroup(t *testing.T) {
	rows, _, web := threeVoters()
	second, stopped := rows.AddInstance("web2", "id-1"), rows.AddInstance("web3", "id-1")
	stopped.Running = false
	rows.AddInstance("other", "id-1")
	for _, i := range []*state.Instance{web, second, stopped} {
		i.Config[state.PlacementGroupKey] = "front"
	}
	e := evidenceOf(rows.Store(t).Local(), time.Now(), "id-1", nil)
	if got := fmt.Sprint(e.Members[0].Groups); got != "map[{default front}:[web web2]]" {
		t.Errorf("got %s", got)
	}
}
