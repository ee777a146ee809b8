package doctor

import (
	"slices"
	"testing"

	"incusd/api"
	"incusd/internal/state"
)

func TestHostProblemsRaiseOneWarningForEachTypeAndEntity(t *testing.T) {
	report := &api.MemberReport{Host: &api.MemberHost{Problems: []api.HostProblem{
		{Code: "firewall_blocks", NetworkID: "n1", Cause: "DHCP", Remedy: "allow it"},
		{Code: "firewall_blocks", NetworkID: "n1", Cause: "DNS", Remedy: "allow it"},
		{Code: "pool_cleanup", PoolID: "p1", Cause: "held", Remedy: "release it"},
		{Code: "pool_degraded", PoolID: "p1", Cause: "full", Remedy: "free space"},
		{Code: "lxc_unavailable", Cause: "missing", Remedy: "install it"},
	}}}
	want := []state.Problem{
		{Type: state.WarnFirewall, Member: "id1", Project: "default", Entity: "n1", Severity: api.WarningHigh, Message: "DHCP; allow it"},
		{Type: state.WarnPoolCleanup, Member: "id1", Entity: "p1", Severity: api.WarningLow, Message: "held; release it"},
		{Type: state.WarnPoolDegraded, Member: "id1", Entity: "p1", Severity: api.WarningModerate, Message: "full; free space"},
	}
	if got := reportedWarnings("id1", report); !slices.Equal(got, want) {
		t.Errorf("got  %+v\nwant %+v", got, want)
	}
}
