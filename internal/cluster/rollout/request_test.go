package rollout

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"incusd/internal/base/collect"
	"incusd/internal/shared/textfmt"
	"incusd/internal/state"
)

func TestMembersAreSelectedInTheOrderOfTheirTurns(t *testing.T) {
	s := newScenario()
	s.m3.Witness, s.m1.Groups = true, []string{"rack"}
	s.Add("group", state.Group{Name: "rack"})
	s.Add("group", state.Group{Name: "empty"})
	s.Add("member", state.Member{ID: "id-4", Number: 4, Name: "m4", State: state.MemberActive, Role: state.RoleStandby})
	s.Add("member", state.Member{ID: "id-5", Number: 5, Name: "m5", State: state.MemberActive, Role: state.RoleSpare, Groups: s.m1.Groups})
	view := s.View(t)
	for names, want := range map[string]string{
		"":            "[m5 m4 m3 m2 m1] <nil>",
		"m1 m2 m1":    "[m2 m1] <nil>",
		"@rack m3 m5": "[m5 m3 m1] <nil>",
		"@empty":      "[] <nil>",
		"m2 m9":       `[] Cluster member "m9" not found`,
		"@m2":         `[] Cluster group "m2" not found`,
	} {
		members, err := selectMembers(view, "id-1", strings.Fields(names))
		if got := fmt.Sprint(collect.Map(members, func(m *state.Member) string { return m.Name }), err); got != want {
			t.Errorf("%q: got %s, want %s", names, got, want)
		}
	}
}

func TestDurationsAreParsedAndFormatted(t *testing.T) {
	// An empty result stands for a refusal.
	for text, want := range map[string]string{
		"": "30m", "90": "1m30s", "10s": "10s", "10m": "10m", "600m": "10h", "1h10m": "1h10m", "1h0m10s": "1h10s", "168h": "168h",
		"1.5s": "1.5s", "0": "", "999ms": "", "-5s": "", "169h": "", "1d": "", "1.5": "", " 5": "", "99999999999999999999": "",
	} {
		d, err := parseDuration("timeout", text, defaultTimeout, time.Second)
		var got string
		if err == nil {
			got = textfmt.Duration(d)
		}
		if got != want {
			t.Errorf("%q: got %q, %v, want %q", text, got, err, want)
		}
	}
	if d, err := parseDuration("settle time", "0", defaultSettle, 0); d != 0 || err != nil {
		t.Errorf("a settle time of 0: got %v, %v", d, err)
	}
}
