package state

import (
	"errors"
	"slices"

	"incusd/api"
	"incusd/internal/config/aclrule"
)

const (
	// MaxACLs bounds the network ACLs, and MaxACLRow the row of one, in bytes of JSON.
	MaxACLs   = 1000
	MaxACLRow = 128 << 10
	// MaxACLTerms bounds the rules of an ACL, each counted as aclrule.Rule.Terms.
	MaxACLTerms = 1000
	// MaxACLAddresses bounds the addresses, subnets and ranges of an ACL. An address set counts wherever a rule names it.
	MaxACLAddresses = 50000
)

// An ACL is the row of a network ACL. Its rules are valid, and the ACLs and address sets that they name exist.
type ACL struct {
	Object
	Ingress []api.NetworkACLRule `json:"ingress,omitempty"`
	Egress  []api.NetworkACLRule `json:"egress,omitempty"`
}

const aclKindName = "network-acl"

var aclTable = &table[ACL]{
	name:  aclKindName,
	topic: topicEntities,
	indexes: []index[ACL]{
		{name: primary, key: (*ACL).key},
		{name: "subject", keys: (*ACL).subjectKeys},
	},
	limit:   MaxACLs,
	charges: perRow("network ACLs", MaxACLs, func(a *ACL) string { return a.Project }),
	project: restrict(func(a *ACL) *string { return &a.Project }),
}

// ACLs has the commands and queries of network ACLs.
var ACLs = &ObjectKind[ACL]{
	Name:           aclKindName,
	ProjectFeature: ProjectFeatureNetworks,
	Object:         func(a *ACL) *Object { return &a.Object },
	table:          aclTable,
	texts:          objectTexts{noun: "network ACL", inUse: "an ACL that is in use", command: "incus network acl"},
	maxRow:         MaxACLRow,
	checkName:      aclrule.ValidateName,
	check:          (*readTx).checkACL,
	users:          (*readTx).aclUsers,
	granted:        (*Project).grantedACLs,
}

// ACL returns the network ACL of that name in exactly that project.
func (v *View) ACL(project, name string) (*ACL, bool) {
	return aclTable.get(v.txn, primary, project+separator+name)
}

// Rules returns the parsed rules of a direction, including the disabled ones, with the indexes that users see.
func (a *ACL) Rules(direction aclrule.Direction) []aclrule.Rule {
	var rules []aclrule.Rule
	for _, text := range a.written(direction) {
		rule, _ := aclrule.Parse(direction, text) // checkACL rejects the command that stores an invalid rule
		rules = append(rules, rule)
	}
	return rules
}

// AllowsEgress reports whether an egress rule that is not disabled allows anything.
func (a *ACL) AllowsEgress() bool {
	return slices.ContainsFunc(a.Rules(aclrule.Egress), func(r aclrule.Rule) bool { return r.Action == aclrule.Allow && !r.Disabled })
}

func (a *ACL) written(direction aclrule.Direction) []api.NetworkACLRule {
	if direction == aclrule.Ingress {
		return a.Ingress
	}
	return a.Egress
}

func (a *ACL) allRules() []aclrule.Rule {
	return append(a.Rules(aclrule.Ingress), a.Rules(aclrule.Egress)...)
}

// subjectKeys returns a key for each ACL and address set that the rules name.
func (a *ACL) subjectKeys() []string {
	var keys []string
	for _, rule := range a.allRules() {
		for _, name := range slices.Concat(rule.Source.ACLs, rule.Destination.ACLs) {
			keys = append(keys, a.Project+separator+name)
		}
		for _, name := range slices.Concat(rule.Source.Sets, rule.Destination.Sets) {
			keys = append(keys, a.Project+separator+"$"+name)
		}
	}
	slices.Sort(keys)
	return slices.Compact(keys)
}

// aclsNaming returns the ACLs of a project that have a subject, such as "web" or "$office".
func (tx *readTx) aclsNaming(project, subject string) []*ACL {
	return aclTable.list(tx.Txn, "subject", project+separator+subject)
}

func (tx *readTx) checkACL(a *ACL) error {
	for _, direction := range []aclrule.Direction{aclrule.Ingress, aclrule.Egress} {
		seen := map[api.NetworkACLRule]int{}
		for n, text := range a.written(direction) {
			if err := tx.checkACLRule(a.Project, direction, text); errors.Is(err, api.UpgradeUnfinished) {
				return err
			} else if err != nil {
				return api.Errorf(api.ConfigInvalid, "Invalid %s rule %d: %v", direction, n, err).
					WithHint("incus network acl rule add --help describes the fields of a rule")
			}
			if first, ok := seen[text]; ok {
				return api.Errorf(api.ConfigInvalid, "Duplicate of %s rule %d", direction, first).WithHint("the ACL already has this rule")
			}
			seen[text] = n
		}
	}
	return tx.checkACLExpansion(a)
}

func (tx *readTx) checkACLRule(project string, direction aclrule.Direction, text api.NetworkACLRule) error {
	rule, err := aclrule.Parse(direction, text)
	if err != nil {
		return err
	}
	if err := tx.checkSubjects(project, "Source", rule.Source); err != nil {
		return err
	}
	return tx.checkSubjects(project, "Destination", rule.Destination)
}

func (tx *readTx) checkSubjects(project, field string, s aclrule.Subjects) error {
	if s.Internet && !tx.has(FeatureInternetSubject) { // an older member rejects it too, as an unknown subject
		return api.Errorf(api.UpgradeUnfinished, "The subject @internet needs the store format 6, which the cluster does not have yet").
			WithHint("upgrade all members; if a rollout holds the format, release it with: incus cluster rollout finish")
	}
	for _, name := range s.ACLs {
		if _, ok := tx.view().ACL(project, name); !ok {
			return badRequest("Invalid %s: Invalid subject %q: no network ACL has that name, and an address set begins with $", field, name)
		}
	}
	for _, name := range s.Sets {
		if _, ok := tx.view().AddressSet(project, name); !ok {
			return badRequest("Invalid %s: Address set %q does not exist", field, name)
		}
	}
	return nil
}

// checkACLExpansion bounds the firewall rules and set elements that an ACL becomes.
func (tx *readTx) checkACLExpansion(a *ACL) error {
	terms, addresses := 0, 0
	for _, rule := range a.allRules() {
		terms += rule.Terms()
		addresses += len(rule.Source.Ranges) + len(rule.Destination.Ranges)
		for _, name := range slices.Concat(rule.Source.Sets, rule.Destination.Sets) {
			set, _ := tx.view().AddressSet(a.Project, name)
			addresses += len(set.Addresses)
		}
	}
	switch {
	case terms > MaxACLTerms:
		return api.Errorf(api.TooLarge, "The network ACL %q expands to %d rules, the limit is %d", a.Name, terms, MaxACLTerms).
			WithHint("a rule counts once for each pair of a source and a destination; combine subjects in an address set")
	case addresses > MaxACLAddresses:
		return api.Errorf(api.TooLarge, "The network ACL %q expands to %d addresses, the limit is %d", a.Name, addresses, MaxACLAddresses).
			WithHint("an address set counts wherever a rule names it; combine rules, or use subnets")
	}
	return nil
}
