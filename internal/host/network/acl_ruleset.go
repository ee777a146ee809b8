package network

import (
	"context"
	"crypto/sha256"
	"fmt"
	"hash/fnv"
	"io"
	"maps"
	"reflect"
	"slices"
	"strings"
)

// An aclRuleset is the content of the two nftables tables for ACLs, and the state that it was rendered from.
type aclRuleset struct {
	// inet and netdev name the tables, with their families.
	inet, netdev string
	// group is the NFLOG group of the logged rules.
	group  uint16
	chains map[chainID]chain
	sets   map[chainID]nftSet

	desired *ACLs
	// bridges has the filtered bridges, and withACLs those of them on which the addresses of all NICs are filtered.
	bridges, withACLs []string
	ports             aclPorts
	// strict is aclState.strict.
	strict []string
	// unresolved has the reasons for which policies drop everything.
	unresolved map[string]bool
}

// An nftSet is a named set of address ranges, or a verdict map.
type nftSet struct {
	// keyType is in nft's syntax.
	keyType string
	ranges  []string
	// verdicts is nil for a set.
	verdicts map[string]string
}

// aclTable returns the name of the tables. It derives from the directory, so that members that share a network namespace each
// filter their own NICs.
func (m *Manager) aclTable() string { return tablePrefix + "_acl_" + digest(m.cfg.Dir) }

// digest returns a name for some values.
func digest(values ...any) string {
	sum := sha256.Sum256(fmt.Appendln(nil, values...))
	return fmt.Sprintf("%x", sum[:8])
}

// addChecksum adds an unused chain to each table, whose name derives from all other content. An outdated copy of the tables
// therefore lacks a chain, which the comparison of the numbers of rules detects.
func (r *aclRuleset) addChecksum() {
	var sum uint64
	hash := fnv.New64a()
	add := func(id chainID, texts ...string) { // a sum does not depend on the order of the maps
		hash.Reset()
		_, _ = io.WriteString(hash, id.table+id.name+strings.Join(texts, "\n")) // a hash does not fail
		sum += hash.Sum64()
	}
	for id, c := range r.chains {
		add(id, c.rules...)
	}
	for id, s := range r.sets {
		add(id, s.ranges...)
		for key, verdict := range s.verdicts {
			add(id, key, verdict)
		}
	}
	for _, table := range []string{r.inet, r.netdev} {
		r.addChain(table, fmt.Sprintf("checksum.%016x", sum), "", "counter")
	}
}

// enforces reports whether the ruleset has the rules that a port should have, apart from the addresses of other NICs.
func (r *aclRuleset) enforces(desired *ACLs, p aclPort) bool {
	differs := func(name string) bool {
		return !reflect.DeepEqual(r.desired.Rules[name], desired.Rules[name]) ||
			!reflect.DeepEqual(r.desired.AddressSets, desired.AddressSets) || !slices.Equal(r.desired.Internet, desired.Internet)
	}
	return reflect.DeepEqual(r.ports.plugged[p.hostName], p) && !slices.ContainsFunc(p.policy.ACLs, differs)
}

// scriptFrom returns the nft commands that turn old into r. They mention only the chains and sets that differ. If old is nil,
// they replace the tables.
func (r *aclRuleset) scriptFrom(old *aclRuleset) string {
	// Every object is declared before anything refers to it, and deleted after its last reference.
	var declare, fill, remove strings.Builder
	if old == nil {
		old = &aclRuleset{}
		fmt.Fprintf(&declare, "add table %[1]s\ndelete table %[1]s\nadd table %[2]s\ndelete table %[2]s\n", r.inet, r.netdev)
	}
	if len(old.chains) == 0 && len(r.chains) > 0 {
		fmt.Fprintf(&declare, "add table %s\nadd table %s\n", r.inet, r.netdev)
	}
	for id, c := range r.chains {
		switch before, exists := old.chains[id]; {
		case exists && slices.Equal(before.rules, c.rules):
			continue
		case exists:
			fmt.Fprintf(&declare, "flush chain %s %s\n", id.table, id.name)
		case c.hook == "":
			fmt.Fprintf(&declare, "add chain %s %s\n", id.table, id.name)
		default:
			fmt.Fprintf(&declare, "add chain %s %s { %s; policy accept; }\n", id.table, id.name, c.hook)
		}
		for _, rule := range c.rules {
			fmt.Fprintf(&fill, "add rule %s %s %s\n", id.table, id.name, rule)
		}
	}
	for id, s := range r.sets {
		before, exists := old.sets[id]
		switch {
		case !exists && s.verdicts == nil:
			fmt.Fprintf(&declare, "add set %s %s { type %s; flags interval; }\n", id.table, id.name, s.keyType)
		case !exists:
			fmt.Fprintf(&declare, "add map %s %s { type %s : verdict; }\n", id.table, id.name, s.keyType)
		}
		fill.WriteString(s.scriptFrom(id, before))
	}
	for id := range old.chains {
		if _, stays := r.chains[id]; !stays { // it is added first, because the kernel may have removed it with its interface
			fmt.Fprintf(&declare, "add chain %[1]s %[2]s\nflush chain %[1]s %[2]s\n", id.table, id.name)
			fmt.Fprintf(&remove, "delete chain %s %s\n", id.table, id.name)
		}
	}
	for id := range old.sets {
		if _, stays := r.sets[id]; !stays {
			fmt.Fprintf(&remove, "delete set %s %s\n", id.table, id.name)
		}
	}
	return declare.String() + fill.String() + remove.String()
}

// scriptFrom returns the commands that change the elements. A set is refilled, because its ranges may merge and split.
func (s nftSet) scriptFrom(id chainID, old nftSet) (script string) {
	var stale, added []string
	if !slices.Equal(old.ranges, s.ranges) {
		added = s.ranges
		if len(old.ranges) > 0 {
			script = fmt.Sprintf("flush set %s %s\n", id.table, id.name)
		}
	}
	for key, verdict := range old.verdicts {
		if s.verdicts[key] != verdict {
			stale = append(stale, key)
		}
	}
	for _, key := range slices.Sorted(maps.Keys(s.verdicts)) {
		if s.verdicts[key] != old.verdicts[key] {
			added = append(added, key+" : "+s.verdicts[key])
		}
	}
	if len(stale) > 0 {
		script += fmt.Sprintf("delete element %s %s { %s }\n", id.table, id.name, strings.Join(stale, ", "))
	}
	if len(added) > 0 {
		script += fmt.Sprintf("add element %s %s { %s }\n", id.table, id.name, strings.Join(added, ", "))
	}
	return script
}

// runScript runs an nft script that may be empty. nft quotes the failed commands, so the error is truncated.
func (m *Manager) runScript(ctx context.Context, script string) error {
	if script == "" {
		return nil
	}
	if err := m.firewall.transactions.run(ctx, script); err != nil {
		return fmt.Errorf("%.300s", err)
	}
	return nil
}
