package evacuation

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"incusd/api"
	"incusd/internal/state"
)

// newBridgeScenario is newScenario with db beside web, both on the ordinary bridge br0.
func newBridgeScenario() (s scenario, db *state.Instance) {
	s = newScenario()
	s.Add("entity", state.Entity{
		ID: "br0", Kind: state.EntityNetwork, Type: "bridge", Project: "default", Name: "br0", Created: true,
		Members: map[string]state.EntityMember{"id-1": {}, "id-2": {}, "id-3": {}},
	})
	db = s.AddInstance("db", "id-1")
	for _, i := range []*state.Instance{s.web, db} {
		i.Devices["eth0"] = map[string]string{"type": "nic", "network": "br0"}
	}
	return s, db
}

func TestSeparationOfRunningInstancesIsAnnounced(t *testing.T) {
	const command = "incus network set br0 bridge.mode=overlay"
	for _, test := range []struct {
		name, target string
		isRunning    bool
		want         bool
	}{{"together", "id-2", true, false}, {"apart", "id-3", true, true}, {"apart, but stopped", "id-3", false, false}} {
		s, db := newBridgeScenario()
		db.Running = test.isRunning
		before := s.View(t)
		s.web.MemberID, db.MemberID = "id-2", test.target
		steps := []api.ClusterEvacuationStep{
			{Project: "default", Instance: "web", Target: "m2"}, {Project: "default", Instance: "db", Target: before.MemberName(test.target)},
		}
		for where, text := range map[string]string{
			"the plan":      addOutages(before, "id-1", steps)[0].Outage,
			"a removal":     fmt.Sprint(splitObstacles(before, "id-1", map[string]string{"web": "id-2", "db": test.target})),
			"the last note": fmt.Sprint(explainOutages(before, s.View(t), "id-1")),
		} {
			if strings.Contains(text, command) != test.want {
				t.Errorf("%s: %s says %q", test.name, where, text)
			}
		}
	}
}

func TestFailedMaintenanceSaysThatItHasSeparatedInstances(t *testing.T) {
	for member, want := range map[string]bool{"id-1": false, "id-2": true} {
		s, db := newBridgeScenario()
		db.MemberID = member
		err := withReunion(api.Errorf(api.Unavailable, "Failed").WithHint("repeat"), s.View(t), []*state.Instance{s.web, db}, "id-1")
		if hint := api.AsError(err).Hint; !errors.Is(err, api.Unavailable) || strings.Contains(hint, "incus cluster restore m1") != want {
			t.Errorf("db on %s: %v; %s", member, err, hint)
		}
	}
}

func TestRestorationWarnsOfInstancesThatWereCreatedBesideTheReturningOnes(t *testing.T) {
	evacuated := time.Now()
	for age, want := range map[time.Duration]int{-time.Hour: 0, time.Hour: 1} {
		s, db := newBridgeScenario()
		s.members[0].Maintenance, s.members[0].MaintenanceSince = state.MaintenanceEvacuated, evacuated
		s.web.MemberID, s.web.Config[state.EvacuationOriginKey] = "id-2", "m1"
		db.MemberID, db.CreatedAt = "id-2", evacuated.Add(age)
		if warnings := explainNewcomers(s.View(t), "id-1"); len(warnings) != want {
			t.Errorf("created %s after the evacuation: %q", age, warnings)
		}
	}
}
