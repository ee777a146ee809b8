package network

import (
	"context"
	"errors"
	"fmt"
	"os/exec"
	"strings"
	"sync"
	"time"

	"incusd/api"
	"incusd/internal/shared/bounded"
)

// toolTimeout is the timeout for one call of nft or dnsmasq.
const toolTimeout = 20 * time.Second

// tablePrefix begins the name of every nftables table of this daemon.
const tablePrefix = "incus"

// dropReservedMACs drops the frames for the group addresses of IEEE 802.1D. A bridge delivers them to the host as input of the
// port itself, which the rules that name the bridge do not match.
const dropReservedMACs = "ether daddr & ff:ff:ff:ff:ff:f0 == 01:80:c2:00:00:00 drop"

// resetUnknownTCP ends a TCP connection whose handshake conntrack has not seen. Conntrack would otherwise adopt it, and take
// whichever end sends first for the client.
const resetUnknownTCP = "ct state new tcp flags & syn == 0 reject with tcp reset"

// Firewall names the program that does NAT: "nftables", or "none" if it is not installed.
func Firewall() string {
	if _, err := exec.LookPath("nft"); err != nil {
		return "none"
	}
	return "nftables"
}

// firewall is the desired state of this daemon's nftables rules. It is locked while the kernel's rules are changed.
type firewall struct {
	sync.Mutex
	chains map[chainID]chain
	dnat   map[string][]DNAT // by owner
	// written has the handles of the rules of long chains, as update has left them.
	written map[chainID][]uint64
	// handle is the bridgeTableHandle of the table that has the desired rules; "" if there is none.
	handle string
	// transactions is shared with the ACLs, and does not need the lock.
	transactions transactions
}

// run runs a script that changes the rules. The caller holds the lock.
func (f *firewall) run(ctx context.Context, script string) error {
	replaced := f.isReplaced()
	err := f.transactions.run(ctx, script)
	if !replaced { // the script may have created or deleted the table
		f.handle = bridgeTableHandle()
	}
	return err
}

// isReplaced reports whether another program has deleted bridgeTable, and may have loaded an outdated copy of the ruleset.
func (f *firewall) isReplaced() bool { return f.handle != "" && f.handle != bridgeTableHandle() }

// A chainID identifies an nftables chain. table includes the family, as in "inet incus".
type chainID struct{ table, name string }

// A chain is an nftables base chain with its rules.
type chain struct {
	chainID
	hook  string // type, hook and priority, in nft's syntax
	rules []string
	// link is the interface that the rules are for, if any, and networkID its network if it is a managed bridge.
	link, networkID string
}

// script returns the nft commands that create the chain, or replace its rules.
func (c chain) script() string {
	var s strings.Builder
	if c.table != bridgeTable { // a NIC's table is replaced, since its chain may be bound to a deleted interface
		fmt.Fprintf(&s, "add table %[1]s\ndelete table %[1]s\n", c.table)
	}
	fmt.Fprintf(&s, "add table %[1]s\nadd chain %[1]s %[2]s { %[3]s; policy accept; }\nflush chain %[1]s %[2]s\n", c.table, c.name, c.hook)
	for _, rule := range c.rules {
		fmt.Fprintf(&s, "add rule %s %s %s\n", c.table, c.name, rule)
	}
	return s.String()
}

// install applies a chain and adds it to the desired state.
func (f *firewall) install(ctx context.Context, c chain) error {
	f.Lock()
	defer f.Unlock()
	if err := f.update(ctx, c); err != nil {
		return err
	}
	f.chains[c.chainID] = c
	if c.table == bridgeTable && isChainMissing(c.name) {
		return fmt.Errorf("nft has not created the chain %s", c.name)
	}
	return nil
}

// identifier encodes an interface name for the name of a table or chain. Only letters and digits stay as they are.
func identifier(name string) string {
	var id strings.Builder
	for _, c := range []byte(name) {
		if c >= 'a' && c <= 'z' || c >= 'A' && c <= 'Z' || c >= '0' && c <= '9' {
			id.WriteByte(c)
		} else {
			fmt.Fprintf(&id, "_%02x", c)
		}
	}
	return id.String()
}

// checkQuotable rejects the name of a NIC's host end that a script cannot contain. nft has no escape sequences, and takes an
// asterisk for a wildcard.
func checkQuotable(hostName string) error {
	if strings.ContainsFunc(hostName, func(r rune) bool { return r <= ' ' || r > '~' || strings.ContainsRune(`"\*`, r) }) {
		return api.Errorf(api.BadRequest, "A NIC with the host_name %q cannot be filtered", hostName).
			WithHint("use only letters, digits, dots, hyphens and underscores")
	}
	return nil
}

// nft runs a script. If one line fails, none has an effect.
//
// Scripts quote names with %q, but the strings of nft have no escapes. A name that needs one would end its string early, or
// match another interface, so a script with a backslash is refused.
func nft(ctx context.Context, script string, flags ...string) (string, error) {
	if strings.Contains(script, `\`) {
		return "", api.Errorf(api.NameInvalid, "Firewall rules cannot name an interface with a quote, a backslash or an unprintable character").
			WithHint("rename the network, or change the NIC's host_name")
	}
	ctx, cancel := context.WithTimeout(ctx, toolTimeout)
	defer cancel()
	cmd := exec.CommandContext(ctx, "nft", append(flags, "-f", "-")...)
	cmd.Stdin = strings.NewReader(script)
	out, problems, err := bounded.Run(cmd)
	switch {
	case errors.Is(err, bounded.ErrTooLong):
		return "", err
	case err != nil && ctx.Err() != nil:
		return "", fmt.Errorf("nft was interrupted: %w", ctx.Err())
	case err != nil:
		return "", fmt.Errorf("nft: %w: %.8192s", err, strings.Join(strings.Fields(problems), " "))
	}
	return string(out), nil
}
