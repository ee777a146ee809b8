package network

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"

	"incusd/api"
	"incusd/internal/config/aclrule"
)

// actions are in the order of evaluation.
var actions = []string{aclrule.Drop, aclrule.Reject, aclrule.Allow}

var protocolNumbers = map[string]uint8{aclrule.ICMP4: 1, aclrule.TCP: 6, aclrule.UDP: 17, aclrule.ICMP6: 58}

// logLimit bounds the packets that one rule or default logs.
const logLimit = "limit rate 10/second burst 50 packets"

// An aclScope says where rules are evaluated. Named subjects depend on the bridge.
type aclScope struct {
	table, bridge string
	direction     aclrule.Direction
	// vouched is true for the packets whose source another member has checked; see addVouching.
	vouched bool
}

// policyChain returns the name of the chain that decides about the packets of one direction, and adds it if necessary. It only
// jumps to the chains of its ACLs, so that a changed rule rewrites one chain however many policies have it.
func (r *aclRuleset) policyChain(scope aclScope, p Policy) string {
	table, fallback := scope.table, p.Ingress
	if scope.direction == aclrule.Egress {
		fallback = p.Egress
	}
	if p.Fault != "" {
		r.unresolved[p.Fault] = true
	}
	name := fmt.Sprintf("policy.%s.%s", scope.kind(), digest(scope.bridge, p.ACLs, fallback))
	if _, exists := r.chains[chainID{table, name}]; exists {
		return name
	}
	for _, acl := range p.ACLs {
		if err := r.addACL(scope, acl); err != nil {
			r.unresolved[fmt.Sprintf("network ACL %.80q: %v", acl, err)] = true
			r.addChain(table, name, "", "drop")
			return name
		}
	}
	var rules []string
	if table == r.inet && slices.Contains(r.strict, scope.bridge) {
		rules = append(rules, resetUnknownTCP)
	}
	for _, action := range actions {
		for _, acl := range p.ACLs {
			rules = append(rules, "jump "+scope.chainOf(acl, action))
		}
	}
	r.addChain(table, name, "", append(rules, r.decide(scope, "", "", fallback.Action, fallback.Logged)...)...)
	return name
}

// kind distinguishes the chains of one bridge's scopes.
func (s aclScope) kind() string {
	if s.vouched {
		return "vouched"
	}
	return string(s.direction)
}

func (s aclScope) chainOf(acl, action string) string {
	return fmt.Sprintf("%s.%s.%s.%s", s.kind(), identifier(s.bridge), identifier(acl), action)
}

// parse parses a rule as it applies in the scope.
func (s aclScope) parse(text api.NetworkACLRule) (aclrule.Rule, error) {
	rule, err := aclrule.Parse(s.direction, text)
	if s.vouched {
		rule = withoutSource(rule)
	}
	return rule, err
}

// of returns the rules of one direction.
func (a ACL) of(direction aclrule.Direction) []api.NetworkACLRule {
	if direction == aclrule.Egress {
		return a.Egress
	}
	return a.Ingress
}

// addACL adds the chains of an ACL, one for each action, unless they exist.
func (r *aclRuleset) addACL(scope aclScope, name string) error {
	if _, exists := r.chains[chainID{scope.table, scope.chainOf(name, aclrule.Allow)}]; exists {
		return nil
	}
	acl, ok := r.desired.Rules[name]
	if !ok || aclrule.ValidateName(name) != nil {
		return errors.New("it does not exist")
	}
	rules := map[string][]string{}
	for _, text := range acl.of(scope.direction) {
		rule, err := scope.parse(text)
		if err != nil {
			return err
		}
		if rule.Disabled {
			continue
		}
		matches, err := r.matches(scope, rule)
		if err != nil {
			return err
		}
		for _, match := range matches {
			rules[rule.Action] = append(rules[rule.Action], r.decide(scope, name, match, rule.Action, rule.Logged)...)
		}
	}
	for _, action := range actions {
		r.addChain(scope.table, scope.chainOf(name, action), "", rules[action]...)
	}
	return nil
}

// decide returns the rules that apply an action to the packets that match. acl is empty for a default.
func (r *aclRuleset) decide(scope aclScope, acl, match, action string, logged bool) []string {
	verdict := "drop"
	switch {
	case action == aclrule.Allow:
		verdict = "accept"
	case action == aclrule.Reject && scope.table == r.inet: // nobody answers a broadcast
		verdict = "goto refuse"
	case action != aclrule.Reject:
		action = aclrule.Drop
	}
	if !logged || scope.vouched && action == aclrule.Allow { // the other member has logged it
		return []string{match + verdict}
	}
	prefix := strings.TrimSpace(fmt.Sprintf("%s %s %s", scope.direction, action, acl))
	return []string{fmt.Sprintf("%s%s log prefix %q group %d", match, logLimit, prefix, r.group), match + verdict}
}

// matches returns the alternative nft matches of a rule: one for each address family, or one for both. Each ends in a space,
// unless it is empty.
func (r *aclRuleset) matches(scope aclScope, rule aclrule.Rule) ([]string, error) {
	if rule.Source.IsAny() && rule.Destination.IsAny() {
		return []string{protocolMatch(rule)}, nil
	}
	var matches []string
	for _, f := range ipFamilies {
		if rule.Protocol == f.foreignICMP {
			continue
		}
		source, hasSource, err := r.subjectMatch(scope, f, "saddr", rule.Source)
		if err != nil {
			return nil, err
		}
		destination, hasDestination, err := r.subjectMatch(scope, f, "daddr", rule.Destination)
		if err != nil {
			return nil, err
		}
		if hasSource && hasDestination {
			matches = append(matches, source+destination+protocolMatch(rule))
		}
	}
	return matches, nil
}

func protocolMatch(rule aclrule.Rule) string {
	if rule.Protocol == "" {
		return ""
	}
	header := cmp.Or(map[string]string{aclrule.ICMP4: "icmp", aclrule.ICMP6: "icmpv6"}[rule.Protocol], rule.Protocol)
	match := fmt.Sprintf("meta l4proto %d ", protocolNumbers[rule.Protocol])
	if len(rule.SourcePorts) > 0 {
		match += fmt.Sprintf("%s sport %s ", header, portSet(rule.SourcePorts))
	}
	if len(rule.DestinationPorts) > 0 {
		match += fmt.Sprintf("%s dport %s ", header, portSet(rule.DestinationPorts))
	}
	if rule.ICMPType != aclrule.AnyICMP {
		match += fmt.Sprintf("%s type %d ", header, rule.ICMPType)
	}
	if rule.ICMPCode != aclrule.AnyICMP {
		match += fmt.Sprintf("%s code %d ", header, rule.ICMPCode)
	}
	return match
}

// portSet returns the nft expression for ports, whose ranges may overlap.
func portSet(ports api.Ports) string {
	var merged api.Ports
	for _, next := range slices.SortedFunc(slices.Values(ports), func(a, b api.PortRange) int { return cmp.Compare(a.First, b.First) }) {
		if last := len(merged) - 1; last >= 0 && next.First <= merged[last].Last {
			merged[last].Last = max(merged[last].Last, next.Last)
		} else {
			merged = append(merged, next)
		}
	}
	return anyOf(strings.Split(strings.ReplaceAll(merged.String(), " ", ""), ","))
}
