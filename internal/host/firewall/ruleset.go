package firewall

import (
	"cmp"
	"slices"
	"strings"
)

// A table is a table of nftables or iptables.
type table struct {
	family, name string // family is ip, ip6 or inet
	// program is the variant of iptables that manages the table; empty for a native nftables table.
	program string
	bases   []baseChain
	chains  map[string][]rule
}

// A baseChain is a chain that is attached to a hook.
type baseChain struct {
	name, hook string
	policyDrop bool
}

type rule struct {
	matches []match
	verdict verdict
	target  string // of jump and goTo
}

type verdict int

const (
	next   verdict = iota // continue with the next rule
	accept                // also any verdict that is not understood
	drop                  // also reject
	back                  // return
	jump
	goTo
	sourceNAT
)

func (r rule) test(p packet) truth {
	result := yes
	for _, m := range r.matches {
		result = min(result, m.test(p))
	}
	return result
}

// families maps the names of single-family tables and of IP headers to address families.
var families = map[string]string{"ip": ipv4, "ip6": ipv6}

// own reports whether the daemon manages the table. Its drops are intended.
func (t *table) own() bool {
	return t.hasBridgeRules() || t.family == "inet" && strings.HasPrefix(t.name, "incus_acl_")
}

// hasBridgeRules reports whether this is the daemon's table for NAT and forwarding.
func (t *table) hasBridgeRules() bool { return t.family == "inet" && t.name == "incus" }

// A dropSite is where a packet is certain to be dropped.
type dropSite struct {
	table *table
	base  baseChain
	// chain has the rule that drops the packet; empty if the policy of base does.
	chain string
}

// drops returns all base chains that drop the packet. It has to pass each of them, so their order does not matter.
func drops(tables []*table, p packet) []dropSite {
	var sites []dropSite
	for _, t := range tables {
		if t.own() || t.family != "inet" && families[t.family] != p.family {
			continue
		}
		for _, base := range t.bases {
			if base.hook != p.hook {
				continue
			}
			if o := t.evaluate(base.name, p, map[string]outcome{}); !o.accepts && (!o.returns || base.policyDrop) {
				sites = append(sites, dropSite{t, base, o.droppedIn})
			}
		}
	}
	return sites
}

// An outcome says what a chain may do with a packet. If it neither accepts nor returns, it drops.
type outcome struct {
	accepts, returns bool
	droppedIn        string // the chain whose rule drops the packet, unless it may return
}

// evaluate follows every path that the packet may take through a chain. known has the chains evaluated so far.
func (t *table) evaluate(chain string, p packet, known map[string]outcome) (result outcome) {
	if o, ok := known[chain]; ok {
		return o
	}
	known[chain] = outcome{accepts: true} // ends loops, which the kernel does not permit anyway
	defer func() { known[chain] = result }()
	for _, r := range t.chains[chain] {
		matches := r.test(p)
		if matches == no || r.verdict == next {
			continue
		}
		var o outcome
		switch r.verdict {
		case drop:
		case back:
			o.returns = true
		case jump, goTo:
			o = t.evaluate(r.target, p, known)
		default:
			o.accepts = true
		}
		if o.accepts {
			return o
		}
		if r.verdict == jump && o.returns {
			continue
		}
		result.returns = result.returns || o.returns
		if matches == yes {
			if !result.returns {
				result.droppedIn = cmp.Or(o.droppedIn, chain)
			}
			return result
		}
	}
	return outcome{returns: true}
}

// translated reports whether the daemon's table has a source NAT rule for the packet.
func translated(tables []*table, p packet) bool {
	i := slices.IndexFunc(tables, (*table).hasBridgeRules)
	if i < 0 {
		return false
	}
	for _, rules := range tables[i].chains {
		if slices.ContainsFunc(rules, func(r rule) bool { return r.verdict == sourceNAT && r.test(p) != no }) {
			return true
		}
	}
	return false
}
