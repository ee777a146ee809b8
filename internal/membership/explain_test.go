package membership

import (
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"pgregory.net/rapid"

	"incusd/internal/state"
	"incusd/internal/testenv/property"
)

func TestExplain(t *testing.T) {
	three := Targets{Voters: 3, Standby: 2}
	for _, tt := range []struct {
		name    string
		members string
		want    []string
	}{
		{"one member", "1:voter*,leader", []string{"voter: one of 1 voter; leader"}},
		{"two members", "1:voter*,leader 2:stand-by", []string{
			"voter: one of 1 voter; leader",
			"stand-by: 1 of 2; promoted if a voter fails; an even number of voters would not tolerate more failures",
		}},
		{"six members", "1:voter*,leader 2:voter* 3:voter* 4:stand-by 5:stand-by 6:spare", []string{
			"voter: one of 3 voters; leader", "voter: one of 3 voters", "voter: one of 3 voters",
			"stand-by: 1 of 2; promoted if a voter fails", "stand-by: 2 of 2; promoted if a voter fails",
			"no role: the target of 3 voters and 2 stand-bys is met",
		}},
		{"what speaks against a role", "1:voter*,leader 2:spare,client 3:spare,evac 4:spare,stop 5:spare,leave 6:spare,fenced,off 7:spare,off 8:spare,slow", []string{
			"voter: one of 3 voters; leader", "no role: database-client", "no role: evacuated",
			"no role: stopping", "no role: being removed", "no role: fenced by a recovery", "no role: offline",
			"no role: it is unreachable or has not caught up",
		}},
		{"nobody can take the place", "1:voter*,leader,stop 2:voter*,evac 3:voter*,off", []string{
			"voter although stopping: no other member can replace it; leader",
			"voter although evacuated: no other member can replace it",
			"voter although offline: no online member can replace it",
		}},
		{"a place is being taken", "1:voter*,leader,evac 2:voter* 3:spare*,off 4:voter,slow 5:stand-by", []string{
			"about to transfer leadership and be demoted: evacuated",
			"voter: one of 3 voters",
			"about to be demoted: offline",
			"about to be promoted: it is unreachable or has not caught up",
			"about to be promoted: one of 3 voters",
		}},
		{"a leader that goes", "1:spare*,leader,leave 2:voter*", []string{
			"about to transfer leadership and be demoted: being removed", "voter: one of 1 voter",
		}},
		{"a promotion that waits", "1:voter*,leader 2:voter* 3:voter,slow", []string{
			"voter: one of 3 voters; leader", "voter: one of 3 voters", "about to be promoted: it is unreachable or has not caught up",
		}},
		{"a stand-by that is away", "1:voter*,leader 2:voter* 3:voter* 4:stand-by,off", []string{
			"voter: one of 3 voters; leader", "voter: one of 3 voters", "voter: one of 3 voters",
			"stand-by although offline: 1 of 2; no online member can replace it",
		}},
	} {
		t.Run(tt.name, func(t *testing.T) {
			var got []string
			for _, e := range Explain(parseMembers(t, tt.members), three) {
				got = append(got, e.Text)
			}
			if diff := cmp.Diff(tt.want, got); diff != "" {
				t.Errorf("explanations (-want +got):\n%s", diff)
			}
		})
	}
}

// An explanation never contradicts the plan, whatever the members are.
func TestExplanationsFitThePlan(t *testing.T) {
	property.Check(t, func(t *rapid.T) {
		w := drawWorld(t)
		planned := map[string]string{}
		for _, m := range w.members {
			planned[m.ID] = m.Role
		}
		for _, c := range Plan(w.members, w.want) {
			planned[c.ID] = c.Role
		}
		for _, e := range Explain(w.members, w.want) {
			m := w.member(e.ID)
			if e.Role != planned[e.ID] {
				t.Fatalf("%s: explained role %s, planned %s", e.ID, e.Role, planned[e.ID])
			}
			about := strings.HasPrefix(e.Text, "about to ")
			if about != (m.Voter != (e.Role == state.RoleVoter)) {
				t.Fatalf("%q of %+v, planned %s", e.Text, *m, e.Role)
			}
			if strings.HasPrefix(e.Text, "stand-by") && e.Role != state.RoleStandby || strings.HasPrefix(e.Text, "votes") && e.Role != state.RoleVoter {
				t.Fatalf("%q of %+v, planned %s", e.Text, *m, e.Role)
			}
		}
	})
}
