package findings

import (
	"strings"
	"testing"
)

func TestRestrictedProjectsThatCanReachEachOtherAreReported(t *testing.T) {
	on := func(project, network string, routed bool) Tenant {
		return Tenant{Project: project, Networks: []TenantNetwork{{network, routed, false}}}
	}
	filtered := func(project, network string) Tenant {
		return Tenant{Project: project, Networks: []TenantNetwork{{network, true, true}}}
	}
	for _, c := range []struct {
		want    string
		tenants []Tenant
	}{
		{"", []Tenant{{Project: "red", Networks: []TenantNetwork{{"a", true, false}, {"b", true, false}}, Bypass: "key"}}},
		{"", []Tenant{on("blue", "a", false), on("red", "b", true)}},
		{"blue, red can reach each other on the network a", []Tenant{on("blue", "a", true), on("red", "a", true)}},
		{"route between the networks a, b", []Tenant{on("blue", "a", true), on("red", "b", true)}},
		{"route between the networks a, b", []Tenant{filtered("blue", "a"), on("red", "b", true)}},
		{"", []Tenant{filtered("blue", "a"), filtered("red", "b")}},
		{"", []Tenant{filtered("blue", "a"), filtered("red", "a")}},
		{"red can reach other projects, because it has key=allow", []Tenant{on("blue", "a", false), {Project: "red", Bypass: "key"}}},
	} {
		d := newDiagnosis(Evidence{Tenants: c.tenants})
		d.tenants()
		got := d.findings
		if len(got) != min(1, len(c.want)) || len(got) == 1 && !strings.Contains(got[0].Cause, c.want) {
			t.Errorf("%v: got %+v, want %q", c.tenants, got, c.want)
		}
	}
}
