package firewall

import (
	"fmt"
	"slices"
	"strings"

	"incusd/internal/shared/bounded"
)

// maxSetSize bounds the memory and time that block lists take. A match against a larger set is not understood.
const maxSetSize = 1000

// An nftObject is a table, chain, set, map or rule; see libnftables-json(5).
type nftObject struct {
	Family, Name, Chain, Hook, Policy string
	Flags                             any
	Elem                              []any
	Expr                              []any
}

// nftSets has the elements of the named sets and maps of a table, by their names with "@".
type nftSets map[string][]any

// parseNftables parses the output of "nft --json list ruleset", in which each table precedes its sets, chains and rules.
func parseNftables(data []byte) ([]*table, error) {
	var ruleset struct {
		Nftables []struct{ Table, Chain, Set, Map, Rule *nftObject }
	}
	if err := bounded.Unmarshal(data, &ruleset, bounded.Listing); err != nil {
		return nil, fmt.Errorf("parse the nftables ruleset: %w", err)
	}
	var tables []*table
	var t *table
	var sets nftSets
	for _, o := range ruleset.Nftables {
		switch {
		case o.Table != nil:
			t, sets = &table{family: o.Table.Family, name: o.Table.Name, chains: map[string][]rule{}}, nftSets{}
			// nft 1.0.6 garbles the flag "dormant", so any unknown flag counts as that.
			if !slices.ContainsFunc(asList(o.Table.Flags), func(flag any) bool { return flag != "owner" && flag != "persist" }) {
				tables = append(tables, t)
			}
		case t == nil:
		case o.Chain != nil && o.Chain.Hook != "":
			t.bases = append(t.bases, baseChain{o.Chain.Name, o.Chain.Hook, o.Chain.Policy == "drop"})
		case o.Set != nil:
			sets["@"+o.Set.Name] = o.Set.Elem
		case o.Map != nil:
			sets["@"+o.Map.Name] = o.Map.Elem
		case o.Rule != nil:
			t.chains[o.Rule.Chain] = append(t.chains[o.Rule.Chain], sets.rules(nil, o.Rule.Expr)...)
		}
	}
	return tables, nil
}

var nftVerdicts = map[string]verdict{
	"accept": accept, "drop": drop, "reject": drop, "return": back, "jump": jump, "goto": goTo, "continue": next,
	"masquerade": sourceNAT, "snat": sourceNAT,
}

// rules converts the statements that follow some matches. A verdict map becomes one rule for each element.
func (s nftSets) rules(matches []match, statements []any) []rule {
	for _, statement := range statements {
		kind, body := variant(statement)
		if v, ok := nftVerdicts[kind]; ok {
			return []rule{{matches, v, text(body, "target")}}
		}
		switch {
		case kind == "match":
			matches = append(matches, s.matches(member(body, "left"), text(body, "op"), member(body, "right"))...)
		case kind == "vmap":
			return s.verdictMap(matches, member(body, "key"), member(body, "data"))
		case slices.Contains([]string{"counter", "log", "mangle", "flow"}, kind):
		case slices.Contains([]string{"limit", "quota", "meter", "set", "ct count"}, kind), kind == "xt" && text(body, "type") == "match":
			matches = append(matches, match{})
		default:
			return []rule{{matches: matches, verdict: accept}}
		}
	}
	return nil
}

func (s nftSets) verdictMap(matches []match, key, data any) (rules []rule) {
	elements, ok := s.elements(data)
	if !ok {
		return []rule{{matches: matches, verdict: accept}}
	}
	for _, element := range elements {
		if pair := asList(element); len(pair) == 2 {
			rules = append(rules, s.rules(slices.Concat(matches, s.matches(key, "==", pair[0])), pair[1:])...)
		}
	}
	return rules
}

// matches converts a comparison, together with the match of the protocol that it implies.
func (s nftSets) matches(left any, operator string, right any) []match {
	field, implied := nftField(left)
	elements, ok := s.elements(right)
	if !ok || operator != "==" && operator != "!=" && operator != "in" {
		return append(implied, match{})
	}
	m := match{field: field, negated: operator == "!="}
	for _, element := range elements {
		pattern, ok := nftPattern(element)
		if !ok {
			return append(implied, match{})
		}
		m.patterns = append(m.patterns, pattern)
	}
	return append(implied, m)
}

// elements returns the values of a set, of a list of flags, or a single value.
func (s nftSets) elements(v any) (elements []any, ok bool) {
	elements = asList(v)
	ok = true
	if name, _ := v.(string); strings.HasPrefix(name, "@") {
		elements, ok = s[name]
	} else if kind, body := variant(v); kind == "set" {
		elements = asList(body)
	}
	return elements, ok && len(elements) <= maxSetSize
}

func nftField(expression any) (field string, implied []match) {
	switch kind, body := variant(expression); kind {
	case "meta":
		return text(body, "key"), nil
	case "ct":
		return "ct " + text(body, "key"), nil
	case "fib":
		if flags := asList(member(body, "flags")); len(flags) == 1 && flags[0] == "daddr" {
			return "daddr " + text(body, "result"), nil
		}
	case "payload":
		field = text(body, "field")
		switch header := text(body, "protocol"); header {
		case "ip", "ip6":
			if field == "protocol" || field == "nexthdr" {
				field = "l4proto"
			}
			return field, []match{{field: "nfproto", patterns: []string{families[header]}}}
		case "tcp", "udp", "udplite", "sctp", "dccp", "icmp", "icmpv6", "igmp", "esp", "ah":
			return field, []match{{field: "l4proto", patterns: []string{header}}}
		case "th":
			return field, nil
		}
	}
	return "", nil
}

func nftPattern(v any) (pattern string, ok bool) {
	switch v.(type) {
	case string, float64:
		return fmt.Sprint(v), true
	}
	switch kind, body := variant(v); kind {
	case "prefix":
		return fmt.Sprintf("%v/%v", member(body, "addr"), member(body, "len")), true
	case "elem": // with a comment, counter or timeout
		return nftPattern(member(body, "val"))
	case "range":
		if ends := asList(body); len(ends) == 2 {
			return fmt.Sprintf("%v-%v", ends[0], ends[1]), true
		}
	}
	return "", false
}

// variant returns the only member of a JSON object, which is how nft writes statements and expressions.
func variant(v any) (kind string, body any) {
	object, _ := v.(map[string]any)
	for kind, body := range object {
		return kind, body
	}
	return "", nil
}

func member(v any, name string) any {
	object, _ := v.(map[string]any)
	return object[name]
}

func text(v any, name string) string {
	s, _ := member(v, name).(string)
	return s
}

// asList undoes nft's abbreviation of a list with one element.
func asList(v any) []any {
	if list, ok := v.([]any); ok || v == nil {
		return list
	}
	return []any{v}
}
