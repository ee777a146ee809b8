package state

import (
	"crypto/sha256"
	"encoding/binary"
	"encoding/hex"
	"net/netip"
	"slices"
	"strings"

	"incusd/api"
)

// A family is an IP version, as the prefix of its configuration keys.
type family string

const (
	ipv4 family = "ipv4"
	ipv6 family = "ipv6"
)

var families = []family{ipv4, ipv6}

// address returns the field of an endpoint that holds its address of this family.
func (f family) address(e *Endpoint) *string {
	if f == ipv4 {
		return &e.IPv4
	}
	return &e.IPv6
}

// former returns the field with the endpoint's former address.
func (f family) former(e *Endpoint) *string {
	if f == ipv4 {
		return &e.FormerIPv4
	}
	return &e.FormerIPv6
}

func (f family) title() string { return "IP" + string(f[2:]) }

// maxRange limits the part of one range that addresses are allocated from.
const maxRange = 1 << 32

// An addressRange is a number of consecutive addresses.
type addressRange struct {
	first netip.Addr
	size  uint64
}

func (r addressRange) at(n uint64) netip.Addr {
	b := r.first.As16()
	binary.BigEndian.PutUint64(b[8:], low64(r.first)+n)
	return netip.AddrFrom16(b).Unmap()
}

func low64(a netip.Addr) uint64 {
	b := a.As16()
	return binary.BigEndian.Uint64(b[8:])
}

// between returns the range from first to last, truncated to maxRange addresses.
func between(first, last netip.Addr) addressRange {
	if !first.IsValid() || last.Less(first) {
		return addressRange{}
	}
	r := addressRange{first, min(maxRange-1, ^low64(first)) + 1}
	if !r.at(r.size-1).Less(last) || first.Is4() {
		r.size = low64(last) - low64(first) + 1
	}
	return r
}

// An addressPool holds the addresses of one family on an overlay. The zero value has none.
type addressPool struct {
	subnet netip.Prefix
	// usable is the subnet without its network and broadcast addresses.
	usable [2]netip.Addr
	// routers are the gateway addresses, which no endpoint gets.
	routers []netip.Addr
	// dynamic holds the first and last address of each range that DHCP assigns.
	dynamic [][2]netip.Addr
	// slaac is true if guests derive their addresses from their MAC addresses.
	slaac bool
}

func poolOf(network *Entity, f family) *addressPool {
	key := func(name string) string { return network.Config[string(f)+"."+name] }
	gateway, err := netip.ParsePrefix(key("address"))
	if err != nil {
		return &addressPool{}
	}
	p := &addressPool{subnet: gateway.Masked(), routers: []netip.Addr{gateway.Addr()}}
	p.usable = [2]netip.Addr{p.subnet.Addr().Next(), lastAddress(p.subnet).Prev()}
	if router, err := netip.ParseAddr(key("dhcp.gateway")); err == nil {
		p.routers = append(p.routers, router)
	}
	dhcp, set := api.ParseBool(key("dhcp"))
	dhcp = dhcp || !set
	if stateful, _ := api.ParseBool(key("dhcp.stateful")); f == ipv6 && !(stateful && dhcp) {
		p.slaac = p.subnet.Bits() == 64
		return p
	}
	if !dhcp {
		return p
	}
	if key("dhcp.ranges") == "" {
		p.dynamic = append(p.dynamic, p.usable)
	}
	for _, text := range api.ParseList(key("dhcp.ranges")) {
		from, to, _ := strings.Cut(text, "-")
		first, _ := netip.ParseAddr(from)
		last, _ := netip.ParseAddr(to)
		if p.subnet.Contains(first) && p.subnet.Contains(last) {
			p.dynamic = append(p.dynamic, [2]netip.Addr{first, last})
		}
	}
	return p
}

func lastAddress(subnet netip.Prefix) netip.Addr {
	b := subnet.Addr().AsSlice()
	for bit := subnet.Bits(); bit < 8*len(b); bit++ {
		b[bit/8] |= 0x80 >> (bit % 8)
	}
	last, _ := netip.AddrFromSlice(b)
	return last
}

func inRange(r [2]netip.Addr, a netip.Addr) bool { return !a.Less(r[0]) && !r[1].Less(a) }

// isAssignable reports whether an endpoint can have the address.
func (p *addressPool) isAssignable(a netip.Addr) bool {
	return p.subnet.Contains(a) && inRange(p.usable, a) && !slices.Contains(p.routers, a)
}

// isDynamic reports whether the address is one that the pool allocates.
func (p *addressPool) isDynamic(a netip.Addr) bool {
	return p.isAssignable(a) && slices.ContainsFunc(p.dynamic, func(r [2]netip.Addr) bool { return inRange(r, a) })
}

// pick returns a dynamic address for which free is true. It probes by double hashing, so the cost depends on the share of
// the pool that is in use and not on its size, and an equal seed tends to get the same address again.
func (p *addressPool) pick(seed string, free func(netip.Addr) bool) (netip.Addr, bool) {
	sum := sha256.Sum256([]byte(seed))
	for _, bounds := range p.dynamic {
		r := between(bounds[0], bounds[1])
		if r.size == 0 {
			continue
		}
		n, stride := binary.BigEndian.Uint64(sum[:])%r.size, 1+binary.BigEndian.Uint64(sum[8:])%r.size
		for gcd(stride, r.size) != 1 {
			stride++
		}
		for range r.size {
			if a := r.at(n); p.isAssignable(a) && free(a) {
				return a, true
			}
			n = (n + stride) % r.size
		}
	}
	return netip.Addr{}, false
}

func gcd(a, b uint64) uint64 {
	for b != 0 {
		a, b = b, a%b
	}
	return a
}

// pickHighest returns the highest address for which free is true. It prefers those outside the dynamic ranges.
func (p *addressPool) pickHighest(free func(netip.Addr) bool) (netip.Addr, bool) {
	for _, skipped := range [][][2]netip.Addr{p.dynamic, nil} {
		for a := p.usable[1]; a.IsValid() && inRange(p.usable, a); a = a.Prev() {
			if at := slices.IndexFunc(skipped, func(r [2]netip.Addr) bool { return inRange(r, a) }); at >= 0 {
				a = skipped[at][0]
			} else if p.isAssignable(a) && free(a) {
				return a, true
			}
		}
	}
	return netip.Addr{}, false
}

// autoconfigured returns the address that SLAAC derives from a MAC address (EUI-64); "" if there is none.
func (p *addressPool) autoconfigured(hwaddr string) string {
	mac, err := hex.DecodeString(strings.ReplaceAll(hwaddr, ":", ""))
	if !p.slaac || err != nil || len(mac) != 6 {
		return ""
	}
	b := p.subnet.Addr().As16()
	copy(b[8:], []byte{mac[0] ^ 2, mac[1], mac[2], 0xff, 0xfe, mac[3], mac[4], mac[5]})
	return netip.AddrFrom16(b).String()
}
