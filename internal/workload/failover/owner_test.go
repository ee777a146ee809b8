package failover

import (
	"testing"

	"incusd/internal/state"
)

func TestOwnerArmsOnlyIfTheHolderCouldTakeOver(t *testing.T) {
	for _, test := range []struct {
		name   string
		want   bool
		change func(*scenario)
	}{
		{"protected", true, func(*scenario) {}},
		{"third member is a witness", true, func(s *scenario) { s.members[2].Witness = true }},
		{"two members", false, func(s *scenario) { s.Rows["member"] = s.Rows["member"][:2] }},
		{"manual failover", false, func(s *scenario) { s.replication.Protection.Auto = false }},
		{"paused", false, func(s *scenario) { s.Set(state.FailoverPaused, "true") }},
		{"stopped", false, func(s *scenario) { s.instance.Running = false }},
		{"no complete replica", false, func(s *scenario) { s.replication.Last = nil }},
		{"holder is not ready", false, func(s *scenario) { s.replication.Obstacles["id-2"] = "the pool is full" }},
		{"owner is evacuated", false, func(s *scenario) { s.members[0].Maintenance = state.MaintenanceEvacuated }},
		{"owner is shutting down", false, func(s *scenario) { s.isShuttingDown = true }},
		{"another owner", false, func(s *scenario) { s.instance.MemberID, s.replication.Owner = "id-3", "id-3" }},
	} {
		s := newScenario("id-1", "id-2")
		test.change(s)
		if got := s.start(t).wantsArmed(s.View(t), s.replication); got != test.want {
			t.Errorf("%s: got %t", test.name, got)
		}
	}
}
