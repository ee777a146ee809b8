package network

import (
	"cmp"
	"maps"
	"net/netip"
	"slices"
	"strings"

	"incusd/api"
	"incusd/cmd/incus/internal/listing"
)

// A subnetUsage is a row of "incus network list-allocations --summary".
type subnetUsage struct {
	Network string `json:"network" yaml:"network"`
	// Subnet is "external" for the addresses outside the subnets that the client may see.
	Subnet string `json:"subnet" yaml:"subnet"`
	Used   string `json:"used" yaml:"used"`
}

func summaryColumns() []listing.Column[subnetUsage] {
	return []listing.Column[subnetUsage]{
		{Key: 'N', Title: "NETWORK", Cell: func(u subnetUsage) string { return u.Network }},
		{Key: 's', Title: "SUBNET", Cell: func(u subnetUsage) string { return u.Subnet }},
		{Key: 'u', Title: "USED", Cell: func(u subnetUsage) string { return u.Used }},
	}
}

// summarize groups the allocated addresses by network and subnet.
func summarize(all []api.NetworkAllocation) []subnetUsage {
	used, subnets := map[subnetUsage][]netip.Addr{}, map[string][]netip.Prefix{}
	for _, a := range all {
		if prefix, err := netip.ParsePrefix(a.Address); err == nil && !prefix.IsSingleIP() {
			subnets[a.Network] = append(subnets[a.Network], prefix.Masked())
			used[subnetUsage{Network: a.Network, Subnet: prefix.Masked().String()}] = nil
		}
	}
	for _, a := range all {
		if prefix, err := netip.ParsePrefix(a.Address); err == nil && prefix.IsSingleIP() {
			row := subnetUsage{Network: a.Network, Subnet: "external"}
			if n := slices.IndexFunc(subnets[a.Network], prefix.Overlaps); n >= 0 {
				row.Subnet = subnets[a.Network][n].String()
			}
			used[row] = append(used[row], prefix.Addr())
		}
	}
	rows := slices.AppendSeq([]subnetUsage{}, maps.Keys(used)) // not null in JSON
	slices.SortFunc(rows, func(a, b subnetUsage) int {
		return cmp.Or(cmp.Compare(a.Network, b.Network), cmp.Compare(a.Subnet, b.Subnet))
	})
	for n, row := range rows {
		rows[n].Used = addressRanges(used[row])
	}
	return rows
}

// addressRanges lists addresses in ascending order, and consecutive ones as FIRST-LAST.
func addressRanges(addresses []netip.Addr) string {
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
	return strings.Join(ranges, ", ")
}
