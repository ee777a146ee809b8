package network

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"

	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"

	"incusd/internal/base/collect"
	"incusd/internal/host/nfnetlink"
)

// minEditedRules is the length from which a chain is edited. Replacing a shorter one costs no more.
const minEditedRules = 32

// update applies chains in one transaction. nft takes time for each rule in a script, so a long chain is edited: the script has only
// the rules that differ from the recorded chain. Whenever the kernel's rules are in doubt, the chain is replaced as a whole. The caller
// holds the lock, and records the chains afterwards.
func (f *firewall) update(ctx context.Context, chains ...chain) error {
	var edits, whole strings.Builder
	for _, c := range chains {
		script := c.script()
		whole.WriteString(script)
		if f.isAsWritten(c) {
			script = editScript(c, f.chains[c.chainID].rules, f.written[c.chainID])
		}
		edits.WriteString(script)
		delete(f.written, c.chainID)
	}
	applied := edits.Len() == 0
	if !applied && edits.Len() < whole.Len() {
		applied = f.run(ctx, edits.String()) == nil // it fails if another program has deleted a rule meanwhile
	}
	if !applied {
		if err := f.run(ctx, whole.String()); err != nil {
			return err
		}
	}
	for _, c := range chains {
		if c.table != bridgeTable || len(c.rules) < minEditedRules {
			continue
		}
		if handles, err := ruleHandles(c.name); err == nil && len(handles) == len(c.rules) {
			collect.Put(&f.written, c.chainID, handles)
		}
	}
	return nil
}

// isAsWritten reports whether the kernel has the rules that update last wrote to a long chain. A table never reuses a handle.
func (f *firewall) isAsWritten(c chain) bool {
	old, written := f.chains[c.chainID], f.written[c.chainID]
	if len(written) == 0 || len(written) != len(old.rules) || old.hook != c.hook || f.isReplaced() {
		return false
	}
	handles, err := ruleHandles(c.name)
	return err == nil && slices.Equal(handles, written)
}

// editScript returns the commands that turn the rules old, which have the handles, into those of c. The deletions come last, because
// an insertion may name a deleted rule as its position.
func editScript(c chain, old []string, handles []uint64) string {
	var insertions, deletions strings.Builder
	inOld, inNext := distanceIn(old), distanceIn(c.rules)
	for i, j := 0, 0; i < len(old) || j < len(c.rules); {
		switch {
		case i == len(old):
			fmt.Fprintf(&insertions, "add rule %s %s %s\n", c.table, c.name, c.rules[j])
			j++
		case j < len(c.rules) && old[i] == c.rules[j]:
			i++
			j++
		case j == len(c.rules) || inNext(old[i], j) >= inOld(c.rules[j], i): // whichever leads to a common rule sooner
			fmt.Fprintf(&deletions, "delete rule %s %s handle %d\n", c.table, c.name, handles[i])
			i++
		default:
			fmt.Fprintf(&insertions, "insert rule %s %s handle %d %s\n", c.table, c.name, handles[i], c.rules[j])
			j++
		}
	}
	return insertions.String() + deletions.String()
}

// distanceIn returns a function that tells how far a rule is behind an index of rules; math.MaxInt if it is not.
func distanceIn(rules []string) func(rule string, from int) int {
	last := make(map[string]int, len(rules))
	for n, rule := range rules {
		last[rule] = n
	}
	return func(rule string, from int) int {
		if n, ok := last[rule]; ok && n >= from {
			return n - from
		}
		return math.MaxInt
	}
}

// requestChain sends a request about a chain of bridgeTable. kind is the attribute for the chain's name.
func requestChain(message, flags, kind int, name string) ([][]byte, error) {
	table := nl.NewRtAttr(unix.NFTA_TABLE_NAME, nl.ZeroTerminated(tablePrefix)) // the same attribute in all messages
	return nfnetlink.Query(message, flags, unix.NFPROTO_INET, table, nl.NewRtAttr(kind, nl.ZeroTerminated(name)))
}

// ruleHandles returns the handles of the rules of a chain in bridgeTable, in their order.
func ruleHandles(name string) (handles []uint64, err error) {
	rules, err := requestChain(unix.NFT_MSG_GETRULE, unix.NLM_F_DUMP, unix.NFTA_RULE_CHAIN, name)
	for _, rule := range rules {
		if handle := nfnetlink.Attribute(rule, unix.NFTA_RULE_HANDLE); len(handle) == 8 {
			handles = append(handles, binary.BigEndian.Uint64(handle))
		}
	}
	return handles, err
}

// hasChain reports whether bridgeTable certainly has a chain of that name.
func hasChain(name string) bool {
	_, err := requestChain(unix.NFT_MSG_GETCHAIN, 0, unix.NFTA_CHAIN_NAME, name)
	return err == nil
}

// isChainMissing reports whether the kernel says that bridgeTable has no chain of that name.
func isChainMissing(name string) bool {
	_, err := requestChain(unix.NFT_MSG_GETCHAIN, 0, unix.NFTA_CHAIN_NAME, name)
	return errors.Is(err, unix.ENOENT)
}

// lacksChain reports whether bridgeTable certainly has no chain of that name, or this daemon cannot have created one: it lacks
// the privilege, or the kernel lacks netfilter's socket (EPROTONOSUPPORT) or nftables (EINVAL).
func lacksChain(name string) bool {
	_, err := requestChain(unix.NFT_MSG_GETCHAIN, 0, unix.NFTA_CHAIN_NAME, name)
	return errors.Is(err, unix.ENOENT) || errors.Is(err, unix.EPERM) || errors.Is(err, unix.EPROTONOSUPPORT) || errors.Is(err, unix.EINVAL)
}
