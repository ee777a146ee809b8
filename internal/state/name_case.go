package state

import (
	"strings"
	"time"

	"incusd/api"
)

// Member names are usually host names, which ignore case, so a name may not differ from another one only in case. Older
// releases accepted such pairs. Their members keep their names, and can be replaced.
//
// The commands apply this rule with featureNameCase. The services apply it beforehand, also during an upgrade.

func differOnlyInCase(a, b string) bool { return a != b && strings.EqualFold(a, b) }

// CheckMemberNameCase rejects a name that differs only in case from that of an active, joining or awaited member. It
// ignores the member whose certificate has the fingerprint own, which may be empty.
func (v *View) CheckMemberNameCase(name, own string) error {
	refusal := func(other string) error {
		return api.Errorf(api.NameTaken, "The cluster already has a member with name: %s, from which %s differs only in case", other, name).
			WithHint("choose another name; to replace that member, join with a token from: incus cluster replace %s", other)
	}
	for _, m := range memberTable.list(v.txn, "number") {
		if differOnlyInCase(m.Name, name) && m.Fingerprint != own {
			return refusal(m.Name)
		}
	}
	for _, r := range v.AwaitedMembers() {
		if differOnlyInCase(r.Name, name) {
			return refusal(r.Name)
		}
	}
	return nil
}

// CheckNameCase is CheckMemberNameCase that also compares the names of the join tokens that are valid at the time now.
func (v *View) CheckNameCase(name, own string, now time.Time) error {
	if err := v.CheckMemberNameCase(name, own); err != nil {
		return err
	}
	for _, t := range tokenTable.list(v.txn, "name") {
		if t.Client == nil && differOnlyInCase(t.Name, name) && !t.Expired(now) {
			return api.Errorf(api.NameTaken, "There is a join token for the name %q, from which %q differs only in case", t.Name, name).
				WithHint("choose another name, or revoke the token: incus cluster revoke-token %s", t.Name)
		}
	}
	return nil
}

// CheckTokenNameCase is CheckNameCase for a new join token. A token for the successor of a present or former member
// passes, because it introduces no name.
func (v *View) CheckTokenNameCase(t *Token, now time.Time) error {
	if t.Replaces != "" || t.Returns && len(v.FormerMembers(t.Name)) > 0 {
		return nil
	}
	return v.CheckNameCase(t.Name, "", now)
}
