package network

import (
	"context"
	"slices"

	"incusd/api"
)

// A Chain is a base chain in the nftables table "inet incus".
type Chain struct {
	// Name must be a valid nftables identifier; see ChainName.
	Name string
	// Hook has the type, hook and priority in nft's syntax, such as "type nat hook prerouting priority -100".
	Hook  string
	Rules []string
}

// ChainName returns a valid chain name for an arbitrary name.
func ChainName(prefix, name string) string { return prefix + identifier(name) }

// SetChain atomically replaces the rules of a chain, or removes a chain without rules. WatchFirewall restores the chain
// for as long as the Manager exists. SetChain fails with api.DriverUnavailable if there are rules and nft is missing.
func (m *Manager) SetChain(ctx context.Context, c Chain) error {
	id := chainID{bridgeTable, c.Name}
	switch missing := Firewall() == "none"; {
	case missing && len(c.Rules) > 0:
		return errNoFirewall()
	case missing:
		return nil
	case len(c.Rules) == 0:
		return m.firewall.removeChain(ctx, id)
	}
	return m.firewall.ensure(ctx, chain{chainID: id, hook: c.Hook, rules: slices.Clone(c.Rules)})
}

func errNoFirewall() error {
	return api.Errorf(api.DriverUnavailable, "The firewall rules require nft, which is not installed").WithHint("install the nftables package")
}

// ensure installs a chain unless both the desired state and the kernel have it.
func (f *firewall) ensure(ctx context.Context, c chain) error {
	f.Lock()
	old, ok := f.chains[c.chainID]
	f.Unlock()
	if ok && old.hook == c.hook && slices.Equal(old.rules, c.rules) && (c.table != bridgeTable || !isChainMissing(c.name)) {
		return nil
	}
	return f.install(ctx, c)
}
