package state

import (
	"net/netip"

	"incusd/api"
)

// IsolatedKey separates a bridge from the other managed networks, and from the services of the hosts.
const IsolatedKey = "security.isolated"

// MaxHostAddresses bounds the addresses that one member reports.
const MaxHostAddresses = 1000

// IsIsolated reports whether the entity is a network with IsolatedKey.
func (e *Entity) IsIsolated() bool {
	on, _ := api.ParseBool(e.Config[IsolatedKey])
	return on && e.Kind == EntityNetwork
}

// HostAddresses is the row with the IP addresses of a member's host, which the other members close to isolated networks. It is
// also the body of "host.addresses", which replaces the row. While no network is isolated, members add only public addresses.
type HostAddresses struct {
	MemberID  string   `json:"member_id"`
	Addresses []string `json:"addresses"`
	// Subnets has the subnets of the addresses, which ACLs do not take for the internet. While there is an overlay, it also has the
	// host's other subnets, in which the member can announce a floating address.
	Subnets []netip.Prefix `json:"subnets,omitempty"`
}

func (h *HostAddresses) requires() Feature {
	return requiredIf(len(h.Subnets) > 0, FeatureInternetSubject)
}

var hostAddressTable = &table[HostAddresses]{
	name:    "host-addresses",
	topic:   topicEntities,
	indexes: []index[HostAddresses]{{name: primary, key: func(h *HostAddresses) string { return h.MemberID }}},
	member:  cascade(func(h *HostAddresses) *string { return &h.MemberID }),
}

// HostAddresses returns the addresses that a member has reported last.
func (v *View) HostAddresses(member string) []string {
	if row, ok := hostAddressTable.get(v.txn, primary, member); ok {
		return row.Addresses
	}
	return nil
}

// HostSubnets returns the subnets that a member has reported last.
func (v *View) HostSubnets(member string) []netip.Prefix {
	if row, ok := hostAddressTable.get(v.txn, primary, member); ok {
		return row.Subnets
	}
	return nil
}

const KindHostAddresses = "host.addresses"

var isolationCommands = []command{declare(KindHostAddresses, applyHostAddresses, requireAdmin)}

func applyHostAddresses(tx *transaction, b *HostAddresses) (any, error) {
	if _, ok := activeMember(tx.Txn, b.MemberID); !ok {
		return nil, refuse(api.MemberNotFound)
	}
	if count := max(len(b.Addresses), len(b.Subnets)); count > MaxHostAddresses {
		return nil, api.Errorf(api.TooLarge, "The host has %d addresses, the limit is %d", count, MaxHostAddresses)
	}
	for _, text := range b.Addresses {
		if a, err := netip.ParseAddr(text); err != nil || a.Zone() != "" {
			return nil, badRequest("Not an IP address %.80q", text)
		}
	}
	row := *b
	hostAddressTable.put(tx, &row)
	return nil, nil
}
