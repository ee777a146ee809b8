package findings

import (
	"fmt"

	"incusd/api"
)

// An ACLBypass describes a published port that would be refused if it were new, and its remedy.
type ACLBypass struct{ Cause, Next string }

// aclBypasses reports warnings, because an error would stop the rollout that has introduced the check.
func (d *diagnosis) aclBypasses() {
	for _, b := range d.ACLBypasses {
		d.add(api.SeverityWarning, ACLBypassed, nil, b.Cause, b.Next)
	}
}

// A MemberRule is an ingress rule that allows a member's address on an overlay. Masqueraded clients have that source, but do not match.
type MemberRule struct{ ACL, Source, Network string }

// memberRules reports notices, because such a rule may be meant for the hosts' own connections.
func (d *diagnosis) memberRules() {
	for _, r := range d.MemberRules {
		d.add(api.SeverityNotice, ACLNamesMembers, nil,
			fmt.Sprintf("The rule of network ACL %s for the source %.80s allows the members' addresses on %s, "+
				"but no client of a forward or of another network", r.ACL, r.Source, r.Network),
			fmt.Sprintf("unless it is meant only for the hosts, give it the clients' addresses as its source: `incus network acl edit %s`", r.ACL))
	}
}
