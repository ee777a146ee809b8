package network

import (
	"cmp"
	"context"
	"maps"
	"net/netip"
	"slices"
	"strings"

	"incusd/api"
	"incusd/client"
	"incusd/cmd/incus/internal/cli"
	"incusd/cmd/incus/internal/listing"
)

// A subnetUsage is a row of "incus network list-allocations --summary".
type subnetUsage struct {
	Network string `json:"network" yaml:"network"`
	// Subnet is empty for the addresses outside the network's subnets, and for a client that may not see those.
	Subnet string   `json:"subnet" yaml:"subnet"`
	Used   []string `json:"used" yaml:"used"`
}

func runSummary(a *cli.App, flags listing.Flags, fetch listing.Fetcher[api.NetworkAllocation]) cli.RunFunc {
	columns := []listing.Column[subnetUsage]{
		{Key: 'N', Title: "NETWORK", Cell: func(u subnetUsage) string { return u.Network }},
		{Key: 's', Title: "SUBNET", Cell: func(u subnetUsage) string { return u.Subnet }},
		{Key: 'u', Title: "USED", Cell: func(u subnetUsage) string { return strings.Join(u.Used, ", ") }},
	}
	flags.Columns = "Nsu"
	return listing.RunAll(a, &flags, columns, func(ctx context.Context, c *client.Client) ([]subnetUsage, error) {
		all, err := fetch(ctx, c)
		if err != nil {
			return nil, err
		}
		if slices.ContainsFunc(all, func(a api.NetworkAllocation) bool { return a.Network == "" }) {
			return nil, api.Errorf(api.UpgradeUnfinished, "The server does not name the networks of its allocations").WithHint("upgrade it, or omit --summary")
		}
		return summarize(all), nil
	})
}

// summarize groups the allocated addresses by network and subnet.
func summarize(all []api.NetworkAllocation) []subnetUsage {
	type group struct{ network, subnet string }
	used, subnets := map[group][]netip.Addr{}, map[string][]netip.Prefix{}
	for _, a := range all {
		if prefix, err := netip.ParsePrefix(a.Address); err == nil && !prefix.IsSingleIP() {
			subnets[a.Network] = append(subnets[a.Network], prefix)
			used[group{a.Network, prefix.Masked().String()}] = nil
		}
	}
	for _, a := range all {
		if prefix, err := netip.ParsePrefix(a.Address); err == nil && prefix.IsSingleIP() {
			in := group{network: a.Network}
			if n := slices.IndexFunc(subnets[a.Network], prefix.Overlaps); n >= 0 {
				in.subnet = subnets[a.Network][n].Masked().String()
			}
			used[in] = append(used[in], prefix.Addr())
		}
	}
	rows := []subnetUsage{}
	byName := func(a, b group) int {
		return cmp.Or(cmp.Compare(a.network, b.network), cmp.Compare(a.subnet, b.subnet))
	}
	for _, in := range slices.SortedFunc(maps.Keys(used), byName) {
		rows = append(rows, subnetUsage{in.network, in.subnet, addressRanges(used[in])})
	}
	return rows
}

// addressRanges sorts addresses, and joins consecutive ones as FIRST-LAST.
func addressRanges(addresses []netip.Addr) []string {
	slices.SortFunc(addresses, netip.Addr.Compare)
	addresses = slices.Compact(addresses)
	ranges, first := []string{}, 0
	for n, address := range addresses {
		if n+1 < len(addresses) && addresses[n+1] == address.Next() {
			continue
		}
		text := address.String()
		if first < n {
			text = addresses[first].String() + "-" + text
		}
		ranges, first = append(ranges, text), n+1
	}
	return ranges
}
