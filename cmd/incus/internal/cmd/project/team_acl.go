package project

import (
	"context"
	"errors"
	"net/netip"
	"slices"
	"strings"

	"incusd/api"
	"incusd/client"
)

// The internet is the unicast addresses of both IP versions, without localSubnets.
const (
	internetSubnets = "0.0.0.0/0 2000::/3"
	localSubnets    = "0.0.0.0/8 10.0.0.0/8 100.64.0.0/10 127.0.0.0/8 169.254.0.0/16 172.16.0.0/12 192.0.0.0/24 192.168.0.0/16 " +
		"198.18.0.0/15 224.0.0.0/3"
)

// teamACL returns the ACL of a team's network. It lists the allowed addresses instead of rejecting the others, because a reject
// rule would override the exceptions that an administrator adds, and would cover the network's own subnet.
func teamACL(project string, lan []netip.Prefix) api.NetworkACLPut {
	allow := func(destination, description string) api.NetworkACLRule {
		return api.NetworkACLRule{Action: "allow", State: "enabled", Destination: destination, Description: description}
	}
	return api.NetworkACLPut{
		Description: teamDescription(project),
		Ingress:     []api.NetworkACLRule{allow("", "Neighbors, hosts and published ports")},
		Egress: []api.NetworkACLRule{
			allow("@internal", "Neighbors"),
			allow(strings.Join(internetWithout(lan), ","), api.TeamInternetRule),
		},
	}
}

// internetWithout returns the ranges of the internet's addresses outside some subnets.
func internetWithout(lan []netip.Prefix) (ranges []string) {
	var gaps []netip.Prefix
	for text := range strings.FieldsSeq(localSubnets) {
		gaps = append(gaps, netip.MustParsePrefix(text))
	}
	for _, subnet := range lan {
		gaps = append(gaps, subnet.Masked())
	}
	slices.SortFunc(gaps, netip.Prefix.Compare)
	for text := range strings.FieldsSeq(internetSubnets) {
		all := netip.MustParsePrefix(text)
		next := all.Addr()
		for _, gap := range gaps {
			if !all.Contains(next) || !all.Overlaps(gap) || lastAddress(gap).Less(next) {
				continue
			}
			if next.Less(gap.Addr()) {
				ranges = append(ranges, next.String()+"-"+gap.Addr().Prev().String())
			}
			next = lastAddress(gap).Next()
		}
		if all.Contains(next) {
			ranges = append(ranges, next.String()+"-"+lastAddress(all).String())
		}
	}
	return ranges
}

func lastAddress(subnet netip.Prefix) netip.Addr {
	bytes := subnet.Addr().AsSlice()
	for bit := subnet.Bits(); bit < 8*len(bytes); bit++ {
		bytes[bit/8] |= 0x80 >> (bit % 8)
	}
	last, _ := netip.AddrFromSlice(bytes)
	return last
}

// hostSubnets returns the subnets of a server's interfaces. A LAN may have public addresses, and with IPv6 it usually has.
func hostSubnets(ctx context.Context, c *client.Client) (subnets []netip.Prefix, err error) {
	networks, err := c.Networks(ctx, false)
	if err != nil {
		return nil, err
	}
	for _, n := range networks {
		state, err := c.NetworkState(ctx, n.Name)
		if errors.Is(err, api.NotFound) { // the interface is gone, or the network has none
			continue
		} else if err != nil {
			return nil, err
		}
		for _, a := range state.Addresses {
			subnet, err := netip.ParsePrefix(a.Address + "/" + a.Netmask)
			if err == nil { // an address from DHCPv6 has the length 128, although its link has a /64
				subnets = append(subnets, netip.PrefixFrom(subnet.Addr(), min(subnet.Bits(), 64)))
			}
		}
	}
	return subnets, nil
}
