package firewall

import (
	"net/netip"
	"slices"
	"strconv"
	"strings"
)

// A truth is a value of three-valued logic: min is "and", max is "or", and the negative is "not".
type truth int

const no, maybe, yes truth = -1, 0, 1

func truthOf(b bool) truth {
	if b {
		return yes
	}
	return no
}

// A match compares one field of a packet with alternative patterns. Fields and patterns are spelled as in nftables.
// The zero value is a match that is not understood.
type match struct {
	field    string
	patterns []string
	negated  bool
}

func (m match) test(p packet) truth {
	if m.field == "" {
		return maybe
	}
	result := no
	for _, pattern := range m.patterns {
		result = max(result, p.has(m.field, pattern))
	}
	if m.negated {
		return -result
	}
	return result
}

// protocolNumbers is needed on hosts without /etc/protocols, where the tools print numbers.
var protocolNumbers = map[string]string{"tcp": "6", "udp": "17"}

func (p packet) has(field, pattern string) truth {
	switch field {
	case "nfproto":
		return truthOf(pattern == p.family)
	case "l4proto":
		return truthOf(pattern == p.protocol || pattern == protocolNumbers[p.protocol])
	case "iifname", "iif":
		return p.from.hasInterface(pattern)
	case "oifname", "oif":
		return p.to.hasInterface(pattern)
	case "saddr":
		return p.from.hasAddress(pattern)
	case "daddr":
		return p.to.hasAddress(pattern)
	case "sport":
		return p.from.hasPort(pattern)
	case "dport":
		return p.to.hasPort(pattern)
	case "daddr type":
		return truthOf(strings.EqualFold(pattern, p.to.addressType))
	case "ct state", "ct status": // iptables has both in one option
		switch state := strings.ToLower(pattern); state {
		case "new", "established", "related", "invalid", "untracked", "dnat":
			return truthOf(slices.Contains(strings.Fields(p.state), state))
		}
	}
	return maybe
}

func (e endpoint) hasInterface(pattern string) truth {
	prefix, wildcard := strings.CutSuffix(pattern, "*")
	matches := 0
	for _, name := range e.interfaces {
		if name == pattern || wildcard && strings.HasPrefix(name, prefix) {
			matches++
		}
	}
	if matches > 0 && matches < len(e.interfaces) {
		return maybe
	}
	return truthOf(matches > 0)
}

func (e endpoint) hasAddress(pattern string) truth {
	prefix, err := netip.ParsePrefix(pattern)
	if err != nil {
		address, err := netip.ParseAddr(pattern)
		if err != nil {
			return maybe
		}
		prefix = single(address)
	}
	switch first := prefix.Addr(); {
	case prefix.Bits() == 0:
		return yes
	case !e.addresses.IsValid():
		if first.IsPrivate() || first.IsLoopback() || first.IsMulticast() || first.IsLinkLocalUnicast() {
			return no
		}
	case !prefix.Overlaps(e.addresses):
		return no
	case prefix.Bits() <= e.addresses.Bits():
		return yes
	}
	return maybe
}

func (e endpoint) hasPort(pattern string) truth {
	first, last, isRange := strings.Cut(pattern, "-")
	if !isRange {
		last = first
	}
	low, errLow := strconv.Atoi(first)
	high, errHigh := strconv.Atoi(last)
	if errLow != nil || errHigh != nil {
		return maybe
	}
	return truthOf(low <= e.port && e.port <= high)
}
