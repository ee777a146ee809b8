// Package firewall finds host firewall rules that block a managed bridge, and the commands that unblock it.
//
// An accept in the daemon's nftables table cannot override a drop in another table, so only the administrator can fix
// this. The package reads the rules of nftables and iptables and evaluates them for the packets that containers depend
// on. It sends no packets and changes no rules. A match that it does not understand may be true or false, and traffic
// counts as blocked only if it is dropped either way: the package misses a block rather than invent one.
package firewall

import (
	"context"
	"fmt"
	"net/netip"
	"os/exec"
	"slices"
	"strings"

	"incusd/internal/base/collect"
	"incusd/internal/host/linkcache"
)

// A Bridge is a managed bridge and the services that it should provide.
type Bridge struct {
	Name    string
	Subnets []Subnet
	// Tunnel is zero unless the bridge is an overlay.
	Tunnel    Tunnel
	Published []Publication
	// Filtered is true if the bridge has ACLs, for which its internal traffic passes the forward hook.
	Filtered bool
}

// A Subnet is the IPv4 or IPv6 configuration of a bridge.
type Subnet struct {
	// Gateway is the address of the bridge, with the prefix length of the subnet.
	Gateway           netip.Prefix
	DHCP, Routed, NAT bool
}

// A Block is one reason why containers on a bridge lack connectivity.
type Block struct {
	Bridge string
	// InUse is true if a container is attached to the bridge.
	InUse bool
	// Cause and Remedy are lower-case clauses. Shell commands in Remedy are between backticks.
	Cause, Remedy string
}

// A Checker checks the network namespace of the process. The zero value is ready. It is not safe for concurrent use.
type Checker struct {
	// Links lists the interfaces. It may be nil.
	Links *linkcache.Cache

	// tables is the nftables ruleset as of generation; 0 if none is cached.
	tables     []*table
	generation uint32
}

// Check returns what blocks the bridges, skipping those whose interface does not exist. While the nftables ruleset is
// unchanged and iptables-legacy is not in use, it runs no program.
func (c *Checker) Check(ctx context.Context, bridges []Bridge) ([]Block, error) {
	if len(bridges) == 0 {
		return nil, nil
	}
	host, err := readLinks(c.Links)
	if err != nil {
		return nil, fmt.Errorf("list network interfaces: %w", err)
	}
	tables, err := c.read(ctx)
	if err != nil {
		return nil, err
	}
	var all []Block
	for _, b := range bridges {
		inUse, exists := host.bridges[b.Name]
		if !exists {
			continue
		}
		for _, block := range blocks(tables, b.Name, b.flows(host)) {
			block.Bridge, block.InUse = b.Name, inUse
			all = append(all, block)
		}
	}
	return all, nil
}

// blocks returns one Block for each firewall that drops some of the flows, and one if NAT is missing.
func blocks(tables []*table, bridge string, flows []flow) []Block {
	var owners []string
	services, commands := map[string][]string{}, map[string][]string{}
	for _, f := range flows {
		for _, d := range slices.Concat(drops(tables, f.request), drops(tables, f.reply)) {
			owner, fix := d.remedy(bridge, f)
			owners = collect.Union(owners, owner)
			services[owner] = collect.Union(services[owner], f.service)
			commands[owner] = collect.Union(commands[owner], fix...)
		}
	}
	var all []Block
	for _, owner := range owners {
		all = append(all, Block{
			Cause:  fmt.Sprintf("%s blocks %s for containers on %s", owner, enumerate(services[owner]), bridge),
			Remedy: fmt.Sprintf("run `%s`; see docs/how-to/firewall.md to make the rules persistent", strings.Join(commands[owner], " && ")),
		})
	}
	if slices.ContainsFunc(flows, func(f flow) bool { return f.nat && !translated(tables, f.request) }) {
		all = append(all, missingNAT(bridge))
	}
	return all
}

func missingNAT(bridge string) Block {
	if !installed("nft") {
		return Block{
			Cause:  fmt.Sprintf("containers on %s have no NAT, because nft is not installed", bridge),
			Remedy: "run `apt-get install nftables && systemctl restart incus`",
		}
	}
	return Block{
		Cause:  fmt.Sprintf("containers on %s have no NAT, because the daemon's nftables rules were flushed", bridge),
		Remedy: "the daemon restores them; if this persists, check its log and run `systemctl restart incus`",
	}
}

func installed(program string) bool {
	_, err := exec.LookPath(program)
	return err == nil
}

// enumerate joins at least one word as "a, b and c".
func enumerate(words []string) string {
	last := len(words) - 1
	if last == 0 {
		return words[0]
	}
	return strings.Join(words[:last], ", ") + " and " + words[last]
}
