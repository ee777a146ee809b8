package wireguard

import (
	"context"
	"fmt"

	"incusd/internal/host/network"
)

// chains returns the firewall rules of the mesh. They name all mesh interfaces where daemons that share a host would otherwise
// drop each other's packets.
func (i *Interface) chains(cfg Config) []network.Chain {
	chain := func(prefix, hook string, rules ...string) network.Chain {
		return network.Chain{Name: network.ChainName(prefix, i.name), Hook: "type filter hook " + hook + " priority -20", Rules: rules}
	}
	const anyMesh = `"` + namePrefix + `*"`
	invited := fmt.Sprintf("iifname %q ip6 saddr %s", i.name, cfg.Invited)
	return []network.Chain{
		chain("meshin.", "input",
			`iifname "lo" accept`,
			fmt.Sprintf("iifname != %s ip6 saddr %s drop", anyMesh, cfg.Prefix),
			fmt.Sprintf("iifname != %s ip6 daddr %s drop", anyMesh, cfg.Prefix),
			fmt.Sprintf("%s tcp dport %d accept", invited, cfg.ClusterPort),
			invited+" tcp flags & (syn | ack) != syn accept", // the replies to this member's own connections
			invited+" icmpv6 type { echo-request, echo-reply } accept",
			invited+" drop"),
		// Outbound NAT would give a container's packets this member's address.
		chain("meshfwd.", "forward",
			fmt.Sprintf("iifname %q drop", i.name),
			fmt.Sprintf("oifname %q drop", i.name)),
		chain("meshout.", "postrouting",
			fmt.Sprintf(`ip6 daddr %s oifname != %s oifname != "lo" drop`, cfg.Prefix, anyMesh)),
	}
}

// untranslated returns the chains that protect the mesh's own packets from a forward at the public address of a site, or on the
// fallback port. The first translation of a connection wins, also one that changes nothing.
func (i *Interface) untranslated(port, fallback int) []network.Chain {
	keep := func(match string) []string {
		return []string{"meta nfproto ipv4 " + match + " dnat ip to ip daddr", "meta nfproto ipv6 " + match + " dnat ip6 to ip6 daddr"}
	}
	sent := network.Chain{Name: network.ChainName("meshkeep.", i.name), Hook: "type nat hook output priority -102"}
	sent.Rules = keep(fmt.Sprintf("udp sport %d", port))
	received := network.Chain{Name: network.ChainName("meshport.", i.name), Hook: "type nat hook prerouting priority -102"}
	if fallback != 0 {
		received.Rules = keep(fmt.Sprintf("udp dport %d fib daddr type local", fallback))
	}
	return []network.Chain{sent, received}
}

func (i *Interface) setChains(ctx context.Context, chains []network.Chain) error {
	for _, c := range chains {
		if err := i.setChain(ctx, c); err != nil {
			return err
		}
	}
	return nil
}
