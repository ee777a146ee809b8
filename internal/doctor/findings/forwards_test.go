package findings

import (
	"strings"
	"testing"

	"incusd/api"
)

func TestForwardIsDeadOnlyIfAllItsMembersSaySo(t *testing.T) {
	shared := api.DeadTarget{Project: "default", Network: "net0", Listen: "192.0.2.50", Target: "10.0.0.2", ClusterWide: true}
	own := api.DeadTarget{Project: "default", Network: "br0", Listen: "192.0.2.51", Target: "10.1.0.2"}
	empty := api.DeadTarget{Project: "default", Network: "br0", Listen: "192.0.2.52"}
	member := func(name string, dead ...api.DeadTarget) Member {
		return Member{Name: name, Report: &api.MemberReport{Name: name, DeadTargets: dead}}
	}
	for name, c := range map[string]struct {
		members []Member
		want    string
	}{
		"all agree":           {[]Member{member("a", shared), member("b", shared), {Name: "w", Witness: true}}, "warning `incus network forward edit net0 192.0.2.50`"},
		"one reaches a guest": {[]Member{member("a", shared), member("b")}, ""},
		"one does not report": {[]Member{member("a", shared), {Name: "b"}}, ""},
		"a member's own":      {[]Member{member("a"), member("b", own)}, "warning `incus network forward edit br0 192.0.2.51 --target b`"},
		"no target":           {[]Member{member("", empty)}, "notice `incus network forward port add br0 192.0.2.52 tcp PORTS INSTANCE`"},
	} {
		d := newDiagnosis(Evidence{Members: c.members})
		d.forwards()
		got := ""
		for _, f := range d.findings {
			got += f.Severity + " " + f.NextStep[strings.Index(f.NextStep, "`"):]
		}
		if got != c.want {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}
