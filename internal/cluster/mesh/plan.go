package mesh

import (
	"maps"
	"net/netip"
	"slices"

	"incusd/api"
	"incusd/internal/base/collect"
	"incusd/internal/host/wireguard"
)

// keysOf returns the public keys of a peer, each of which has an entry.
func keysOf(p api.MeshPeer) []string {
	return collect.Filter(collect.Union([]string{p.Key}, p.NextKey), func(key string) bool { return key != "" })
}

// keyInUse returns the key that a peer has now. A peer that has switched to its next key may need the mesh to publish that, so the
// first handshake with that key is the signal.
func keyInUse(p api.MeshPeer, observed map[string]wireguard.Peer) string {
	if observed[p.NextKey].HasSession {
		return p.NextKey
	}
	return p.Key
}

// planPeers returns the changes that make the observed entries match a layout, the removals first. It leaves the endpoints of
// existing entries alone. known has the endpoints that have worked, by address.
func planPeers(l layout, observed map[string]wireguard.Peer, known map[netip.Addr]route) []wireguard.Change {
	var removals, updates []wireguard.Change
	wanted := map[string]bool{}
	for _, p := range l.peers {
		for _, key := range keysOf(p) {
			wanted[key] = true
			change := wireguard.Change{Key: key}
			if key == keyInUse(p, observed) {
				change.Addresses = l.addressesOf(p)
			}
			entry, exists := observed[key]
			if !exists && key == p.Key {
				change.Endpoint = firstEndpoint(p, known[l.addressOf(p)].Endpoint)
			}
			if entry.HasSession && !entry.HasKeepalive {
				change.Endpoint = entry.Endpoint // an endpoint starts the keepalives
			}
			if !exists || change.Endpoint.IsValid() || !maps.Equal(collect.Set(entry.Addresses), collect.Set(change.Addresses)) {
				updates = append(updates, change)
			}
		}
	}
	for _, key := range slices.Sorted(maps.Keys(observed)) {
		if !wanted[key] {
			removals = append(removals, wireguard.Change{Key: key, Remove: true})
		}
	}
	return append(removals, updates...)
}

// firstEndpoint returns the endpoint of a new entry. It needs no resolver, and may be zero.
func firstEndpoint(p api.MeshPeer, last netip.AddrPort) netip.AddrPort {
	all := append([]netip.AddrPort{last}, collect.Map(endpointsOf(p), endpoint.literal)...)
	first, _ := collect.Find(all, netip.AddrPort.IsValid)
	return first
}

// planRetry returns the changes that try a peer at an endpoint. Its entries are replaced, because an existing one would wait up to
// 15 seconds before its next handshake.
func planRetry(l layout, p api.MeshPeer, at netip.AddrPort) (changes []wireguard.Change) {
	for _, key := range keysOf(p) {
		added := wireguard.Change{Key: key, Endpoint: at}
		if key == p.Key {
			added.Addresses = l.addressesOf(p)
		}
		changes = append(changes, wireguard.Change{Key: key, Remove: true}, added)
	}
	return changes
}
