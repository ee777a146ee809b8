package network

import (
	"context"
	"fmt"
	"net"
	"strings"
)

// bridgeTable is the nftables table with the chains of all bridges.
const bridgeTable = "inet " + tablePrefix

// bridgeChains returns the chains of a bridge. A chain without rules must not exist.
func bridgeChains(n Network) []chain {
	empty := func(prefix, hook string) chain {
		return chain{chainID: chainID{bridgeTable, prefix + identifier(n.Name)}, hook: hook, link: n.Name, networkID: n.ID}
	}
	nat, forward := empty("pstrt.", "type nat hook postrouting priority 100"), empty("fwd.", "type filter hook forward priority 0")
	for _, f := range []struct{ family, header string }{{"ipv4", "ip"}, {"ipv6", "ip6"}} {
		_, subnet, err := net.ParseCIDR(address(n, f.family+".address"))
		if err != nil {
			continue // the bridge has no address of this family
		}
		if n.Config[f.family+".nat"] == "true" {
			action := "masquerade"
			if to := n.Config[f.family+".nat.address"]; to != "" {
				action = "snat " + f.header + " to " + to
			}
			nat.rules = append(nat.rules, fmt.Sprintf("%[1]s saddr %[2]s %[1]s daddr != %[2]s %[3]s", f.header, subnet, action))
		}
		// The forwarding sysctl is global, so it may be on for another interface. With br_netfilter, traffic within
		// the bridge passes this hook too.
		if n.Config[f.family+".routing"] == "false" && n.Config[f.family+".firewall"] != "false" {
			forward.rules = append(forward.rules,
				fmt.Sprintf("meta nfproto %s iifname %[2]q oifname != %[2]q drop", f.family, n.Name),
				fmt.Sprintf("meta nfproto %s iifname != %[2]q oifname %[2]q drop", f.family, n.Name))
		}
	}
	forward.rules = append(forward.rules, isolationForwardRules(n)...)
	input := empty("in.", "type filter hook input priority 0")
	input.rules = isolationInputRules(n)
	output := empty("out.", "type filter hook output priority 0")
	output.rules = isolationOutputRules(n)
	raw := empty("raw.", "type filter hook prerouting priority -300")
	raw.rules = isolationRawRules(n)
	return []chain{nat, forward, input, output, raw}
}

// setBridgeRules reconciles the nftables chains of a network.
func (m *Manager) setBridgeRules(ctx context.Context, n Network) error {
	for _, c := range bridgeChains(n) {
		var err error
		switch installed := Firewall() != "none"; {
		case installed && len(c.rules) > 0:
			err = m.firewall.install(ctx, c)
		case installed:
			err = m.firewall.removeChain(ctx, c.chainID)
		case n.Config[isolatedKey] == "true":
			err = errNoFirewall()
		case len(c.rules) > 0:
			m.warnOnce("nft", "NAT and forwarding rules")
		case hasChain(c.name):
			err = fmt.Errorf("the kernel has the chain %s, and its removal needs nft; install nftables", c.name)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// removeRules removes the nftables chains of a network.
func (m *Manager) removeRules(ctx context.Context, n Network) error {
	n.Config = nil
	return m.setBridgeRules(ctx, n)
}

// removeChain removes a chain, and its table if no other chain is left.
func (f *firewall) removeChain(ctx context.Context, id chainID) error {
	f.Lock()
	defer f.Unlock()
	delete(f.chains, id)
	delete(f.written, id)
	script, err := removalOf(ctx, id)
	if err != nil || script == "" {
		return err
	}
	switch err := f.run(ctx, script); {
	case err == nil && hasChain(id.name):
		return fmt.Errorf("nft has not removed the chain %s", id.name)
	case err != nil && !lacksChain(id.name): // otherwise a member that shares the network namespace has just removed it
		return err
	}
	return nil
}

// removalOf returns the script that removes a chain of bridgeTable, or "" if it does not exist.
func removalOf(ctx context.Context, id chainID) (string, error) {
	if lacksChain(id.name) { // listing the table takes time for each of its rules
		return "", nil
	}
	listed, err := nft(ctx, "list table "+id.table+"\n")
	switch {
	case lacksChain(id.name): // a member that shares the network namespace has just removed it
		return "", nil
	case err != nil:
		return "", err
	case !strings.Contains(listed, "chain "+id.name+" "):
		return "", fmt.Errorf("nft does not list the chain %s, which the kernel has", id.name)
	case !strings.HasSuffix(strings.TrimSpace(listed), "\n}"): // the missing part may have other chains
		return "", fmt.Errorf("nft has listed only a part of the table %s", id.table)
	case strings.Count(listed, "\tchain ") == 1:
		return "delete table " + id.table + "\n", nil
	}
	return fmt.Sprintf("delete chain %s %s\n", id.table, id.name), nil
}
