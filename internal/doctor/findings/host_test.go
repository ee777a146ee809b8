package findings

import (
	"slices"
	"testing"

	"incusd/api"
)

func TestHostProblemIsAFindingOnlyWhereItAffectsInstances(t *testing.T) {
	for _, code := range []Code{LXCUnavailable, CgroupMissing, AppArmorDisabled} {
		report := &api.MemberReport{Host: &api.MemberHost{Problems: []api.HostProblem{{Severity: api.SeverityError, Code: string(code)}}}}
		e := Evidence{Members: []Member{
			{Name: "a", Report: report, HasInstances: true, HasPrivileged: true}, {Name: "b", Report: report, HasInstances: true, HasPrivileged: true},
			{Name: "voter", Report: report}, {Name: "older", Report: &api.MemberReport{}, HasInstances: true}, {Name: "offline"},
		}}
		findings, notes := hostFindings(e)
		if len(findings) != 1 || !slices.Equal(findings[0].Members, []string{"a", "b"}) || len(notes) != 1 || !slices.Equal(notes[0].Members, []string{"voter"}) {
			t.Errorf("%s: findings %v, notes %v", code, findings, notes)
		}
	}
}

func TestKernelLimitIsAFindingOnlyIfContainersWouldExceedIt(t *testing.T) {
	member := func(name, severity string, hasInstances bool) Member {
		host := &api.MemberHost{Problems: []api.HostProblem{{Severity: severity, Code: string(KernelLimit)}}}
		return Member{Name: name, Report: &api.MemberReport{Host: host}, HasInstances: hasInstances}
	}
	findings, notes := hostFindings(Evidence{Members: []Member{member("spare", api.SeverityWarning, false), member("small", api.SeverityNotice, true)}})
	if len(findings) != 1 || findings[0].Members[0] != "spare" || len(notes) != 1 || notes[0].Members[0] != "small" {
		t.Errorf("findings %v, notes %v", findings, notes)
	}
}
