package acls

import (
	"testing"

	"incusd/api"
	"incusd/internal/config/aclrule"
	"incusd/internal/host/network"
)

func TestListedInternetOfATeamLosesThePublicLANs(t *testing.T) {
	var lans []aclrule.Range
	for _, text := range []string{"203.0.113.0/24", "192.168.7.0/24"} {
		lan, _ := aclrule.ParseRange(text)
		lans = append(lans, lan)
	}
	for _, c := range []struct{ description, listed, want string }{
		{api.TeamInternetRule, "203.0.0.0/16,$more", "enabled 203.0.0.0-203.0.112.255,203.0.114.0-203.0.255.255,$more"},
		{api.TeamInternetRule, "192.168.7.1", "enabled 192.168.7.1"},
		{api.TeamInternetRule, "203.0.113.7", "disabled 203.0.113.7"},
		{"An exception", "203.0.113.7", "enabled 203.0.113.7"},
	} {
		stored := []api.NetworkACLRule{{Action: "allow", State: "enabled", Destination: c.listed, Description: c.description}}
		plan := network.ACLs{Rules: map[string]network.ACL{"team": {Egress: stored}}}
		excludeLANs(&plan, lans)
		if got := plan.Rules["team"].Egress[0]; got.State+" "+got.Destination != c.want || stored[0].Destination != c.listed {
			t.Errorf("%s becomes %+v, and the row has %+v; want %s", c.listed, got, stored[0], c.want)
		}
	}
}
