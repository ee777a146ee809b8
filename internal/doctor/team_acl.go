package doctor

import (
	"net/netip"
	"slices"

	"incusd/api"
	"incusd/internal/config/aclrule"
	"incusd/internal/state"
)

// exposedAddresses returns the addresses of members that a team's ACL takes for the internet. The rule was computed before they
// appeared, so it also allows their LAN.
func exposedAddresses(view *state.View, acl *state.ACL) (exposed []string) {
	var internet, blocked []aclrule.Range
	for _, text := range acl.Egress {
		rule, err := aclrule.Parse(aclrule.Egress, text)
		switch {
		case err != nil || rule.Disabled:
		case rule.Action == aclrule.Allow && text.Description == api.TeamInternetRule:
			internet = append(internet, rule.Destination.Ranges...)
		case (rule.Action == aclrule.Reject || rule.Action == aclrule.Drop) && rule.Protocol == "" && rule.Source.IsAny():
			blocked = append(blocked, rule.Destination.Ranges...)
		}
	}
	if len(internet) == 0 {
		return nil
	}
	for _, m := range view.Members() {
		for _, text := range view.HostAddresses(m.ID) {
			address, err := netip.ParseAddr(text)
			contains := func(r aclrule.Range) bool { return !address.Less(r.First) && !r.Last.Less(address) }
			if err == nil && slices.ContainsFunc(internet, contains) && !slices.ContainsFunc(blocked, contains) {
				exposed = append(exposed, text)
			}
		}
	}
	return exposed
}
