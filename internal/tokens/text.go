package tokens

import (
	"cmp"
	"encoding/base64"
	"encoding/json"
	"slices"

	"incusd/api"
	"incusd/internal/base/collect"
	"incusd/internal/raftstore"
	"incusd/internal/state"
)

// MaxText is the longest text of a token that Issue makes, in bytes, however large the cluster is. People must be
// able to copy it from a terminal, send it in a chat, or show it as a QR code.
const MaxText = 1024

// Text returns the content of the token's text. It has the secret only while t is live.
func Text(t *state.Token) *api.ClusterMemberJoinToken {
	return &api.ClusterMemberJoinToken{
		ServerName:  t.Name,
		Fingerprint: t.Fingerprint,
		Addresses:   t.Addresses,
		Secret:      t.Secret,
		ExpiresAt:   t.ExpiresAt,
		Mesh:        t.Mesh,
	}
}

// addresses chooses the addresses at which a joining server can find the cluster: those of voters first, then of
// stand-bys, then of the others, each in the order of the members' numbers. It returns as many as fit into a text of
// MaxText bytes, but at least one. Offline members are named only if there are no others.
func addresses(view *raftstore.View, text *api.ClusterMemberJoinToken) []string {
	members := reachable(view.Members())
	slices.SortStableFunc(members, func(a, b *state.Member) int {
		return cmp.Or(cmp.Compare(rank(view, a), rank(view, b)), cmp.Compare(a.Number, b.Number))
	})
	all := collect.Map(members, func(m *state.Member) string { return m.Address })
	text.Addresses = []string{}
	return fitting(all, jsonSize(text))
}

// fitting returns those of all, in their order, that fit into the text of a token, but at least one. size is the
// length of the token's JSON without addresses, in bytes.
func fitting(all []string, size int) []string {
	var chosen []string
	for _, a := range all {
		grown := size + jsonSize(a)
		if len(chosen) > 0 {
			grown++ // the comma
		}
		// A shorter address further on may still fit.
		if len(chosen) == 0 || base64.StdEncoding.EncodedLen(grown) <= MaxText {
			chosen = append(chosen, a)
			size = grown
		}
	}
	return chosen
}

// reachable returns the members with an address that are online and neither in maintenance nor stopping. If there are
// none, it returns those that are online, and otherwise all with an address. Members that are being removed, or were
// shut out by a recovery, are left out, because they cannot accept a token.
func reachable(members []*state.Member) []*state.Member {
	var staying, online, all []*state.Member
	for _, m := range members {
		if m.Address == "" || m.Removal != nil || m.Fenced != 0 {
			continue
		}
		all = append(all, m)
		if m.Offline {
			continue
		}
		online = append(online, m)
		if m.Maintenance == "" && !m.Stopping {
			staying = append(staying, m)
		}
	}
	switch {
	case len(staying) > 0:
		return staying
	case len(online) > 0:
		return online
	}
	return all
}

func rank(view *raftstore.View, m *state.Member) int {
	switch {
	case view.IsVoter(m.ID):
		return 0
	case m.Role == state.RoleStandby:
		return 1
	}
	return 2
}

// jsonSize returns the length of v's JSON. v is a string, or a struct of strings.
func jsonSize(v any) int {
	data, _ := json.Marshal(v)
	return len(data)
}
