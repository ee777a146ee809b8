package network

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"incusd/api"
	"incusd/internal/support"
)

// Types lists the types of networks that can be made.
func Types() []string { return slices.Sorted(maps.Keys(keys)) }

// keys has the options of each type of network.
var keys = map[string]map[string]rule{
	"bridge": {
		"bridge.driver": oneOf("native"), "bridge.external_interfaces": interfaces, "bridge.hwaddr": mac, "bridge.mtu": mtu,
		"dns.domain": domain, "dns.mode": oneOf("none", "managed", "dynamic"), "dns.nameservers": listOf(anyIP), "dns.search": domains,
		"ipv4.address": cidr(4), "ipv4.dhcp": boolean, "ipv4.dhcp.expiry": leaseTime, "ipv4.dhcp.gateway": gateway, "ipv4.dhcp.ranges": listOf(ipRange(4)),
		"ipv4.dhcp.routes": dhcpRoutes, "ipv4.firewall": boolean, "ipv4.nat": boolean, "ipv4.nat.address": ip(4),
		"ipv4.nat.order": oneOf("before", "after"), "ipv4.routes": listOf(subnet(4)), "ipv4.routing": boolean, "ipv4.ovn.ranges": listOf(ipRange(4)),
		"ipv6.address": cidr(6), "ipv6.dhcp": boolean, "ipv6.dhcp.expiry": leaseTime, "ipv6.dhcp.ranges": listOf(ipRange(6)), "ipv6.dhcp.stateful": boolean,
		"ipv6.firewall": boolean, "ipv6.nat": boolean, "ipv6.nat.address": ip(6), "ipv6.nat.order": oneOf("before", "after"),
		"ipv6.routes": listOf(subnet(6)), "ipv6.routing": boolean, "ipv6.ovn.ranges": listOf(ipRange(6)),
		"bgp.ipv4.nexthop": ip(4), "bgp.ipv6.nexthop": ip(6), "raw.dnsmasq": anyText,
	},
	"macvlan": {"parent": interfaceName, "mtu": mtu, "vlan": vlan, "gvrp": boolean},
	"physical": {
		"parent": interfaceName, "mtu": mtu, "vlan": vlan, "gvrp": boolean, "ipv4.gateway": hostIn(4), "ipv6.gateway": hostIn(6),
		"ipv4.routes": listOf(subnet(4)), "ipv6.routes": listOf(subnet(6)), "ipv4.ovn.ranges": listOf(ipRange(4)), "ipv6.ovn.ranges": listOf(ipRange(6)),
		"dns.nameservers": listOf(anyIP), "bgp.ipv4.nexthop": ip(4), "bgp.ipv6.nexthop": ip(6),
		"volatile.last_state.created": boolean, // a dump of another server has it
	},
	"sriov": {"parent": interfaceName, "mtu": mtu, "vlan": vlan},
}

var (
	noBGP    = support.Gap{Reason: "BGP is not supported"}
	ownTable = support.Gap{Reason: "the NAT rules are in an nftables table of their own"}
	noSRIOV  = support.Gap{Reason: "SR-IOV NICs are not supported", BlocksStart: true}
)

// gaps has those of the keys that do not work.
var gaps = map[string]map[string]support.Gap{
	"bridge": {
		"ipv4.nat.order": ownTable, "ipv6.nat.order": ownTable, "ipv4.ovn.ranges": support.NoOVN, "ipv6.ovn.ranges": support.NoOVN,
		"bgp.ipv4.nexthop": noBGP, "bgp.ipv6.nexthop": noBGP,
	},
	"macvlan": {"vlan": {Reason: "VLANs on macvlan networks are not supported", BlocksStart: true}, "gvrp": {Reason: "VLANs on macvlan networks are not supported"}},
	"physical": {
		"ipv4.gateway": support.NoOVN, "ipv6.gateway": support.NoOVN, "ipv4.routes": support.NoOVN, "ipv6.routes": support.NoOVN, "dns.nameservers": support.NoOVN,
		"ipv4.ovn.ranges": support.NoOVN, "ipv6.ovn.ranges": support.NoOVN, "bgp.ipv4.nexthop": noBGP, "bgp.ipv6.nexthop": noBGP,
	},
	"sriov": {"parent": noSRIOV, "mtu": noSRIOV, "vlan": noSRIOV},
}

// Gaps returns the keys of a type of network that do not work.
func Gaps(kind string) map[string]support.Gap { return maps.Clone(gaps[kind]) }

// Warnings returns the warnings about a change of a network.
func Warnings(kind string, before, after map[string]string) []string {
	return support.Warnings(before, after, "", func(key string) support.Gap { return gaps[kind][key] })
}

// refused has options for features that this daemon does not have, with the reason.
var refused = map[string]string{
	"security.acls": "network ACLs are not supported, so the rules would not be enforced",
	"tunnel.":       "tunnels are not supported",
	"bgp.peers.":    "BGP is not supported",
	"fan.":          "fan networking is not supported",
}

// ValidateName checks that the name of a bridge can be that of an interface, and refuses reserved names. It fails with
// api.NameInvalid.
func ValidateName(kind, name string) error {
	invalid := func(format string, args ...any) error {
		return api.Errorf(api.NameInvalid, "Invalid network name: "+format, args...).
			WithHint("use 2 to 15 letters, digits, dots, dashes and underscores, with a letter or digit at both ends")
	}
	switch {
	case name == "none":
		return api.Errorf(api.NameInvalid, "Invalid network name: %q is reserved", name).WithHint("choose another name")
	case kind != "bridge":
		return nil
	case name == "all" || name == "default":
		return api.Errorf(api.NameInvalid, "Invalid network name: the kernel has no interface called %q", name).WithHint("choose another name, such as incusbr0")
	case len(name) < 2:
		return invalid("Network interface is too short (minimum 2 characters)")
	case len(name) > 15:
		return invalid("Network interface is too long (maximum 15 characters)")
	}
	if err := checkInterfaceName(name); err != nil {
		return invalid("%v", err)
	}
	return nil
}

func checkInterfaceName(name string) error {
	if name == "" || name == "." || name == ".." || len(name) > 15 || strings.ContainsAny(name, "/: \t\r\n\x00") {
		return fmt.Errorf("%q cannot be an interface's name", name)
	}
	return nil
}

// Validate checks the configuration of the network called name against the schema of its type, without looking at the
// machine. It returns the values as they were given, without empty ones. stored is the present configuration. Unchanged
// values are not checked, since an earlier version may have accepted them, and the network works with them. Validate
// fails with api.ConfigInvalid, or with api.DriverUnavailable for a type that Incus has and this daemon has not.
func Validate(kind, name string, config, stored map[string]string) (map[string]string, error) {
	schema, ok := keys[kind]
	switch {
	case kind == "ovn":
		return nil, api.Errorf(api.DriverUnavailable, "Network type %q isn't available: OVN is not supported by this daemon", kind).WithHint("use one of %s", strings.Join(Types(), ", "))
	case !ok:
		return nil, api.Errorf(api.ConfigInvalid, "Invalid network type %q; use one of %s", kind, strings.Join(Types(), ", "))
	}
	out := map[string]string{}
	for _, key := range slices.Sorted(maps.Keys(config)) {
		value := config[key]
		if value != "" {
			out[key] = value
		}
		if strings.HasPrefix(key, "user.") || value != "" && value == stored[key] {
			continue
		}
		check, ok := schema[key]
		switch {
		case !ok && (value != "" || stored[key] == ""):
			return nil, unknown(name, key)
		case value == "":
			continue
		}
		if _, err := check(value); err != nil {
			return nil, api.Errorf(api.ConfigInvalid, "Invalid value for network %q option %q: %v", name, key, err)
		}
	}
	if kind == "bridge" {
		return out, checkRouterRanges(out, stored)
	}
	return out, nil
}

// Plain returns a configuration with each value in the one spelling that programs compare, such as "true" for "Yes",
// and lower-case letters in addresses. An invalid value stays as it is.
func Plain(kind string, config map[string]string) map[string]string {
	out := maps.Clone(config)
	for key, value := range config {
		if check, ok := keys[kind][key]; ok && value != "" {
			if plain, err := check(value); err == nil {
				out[key] = plain
			}
		}
	}
	return out
}

func unknown(name, key string) error {
	for prefix, why := range refused {
		if strings.HasPrefix(key, prefix) {
			return api.Errorf(api.ConfigInvalid, "Invalid option for network %q option %q: %s", name, key, why)
		}
	}
	return api.Errorf(api.ConfigInvalid, "Invalid option for network %q option %q", name, key).WithHint("see docs/networks.md for the options of each type; your own begin with user.")
}

// MemberSpecific reports whether each member has a value of its own for a key of a network.
func MemberSpecific(_, key string) bool {
	if slices.Contains([]string{"parent", "bridge.external_interfaces", "bgp.ipv4.nexthop", "bgp.ipv6.nexthop"}, key) {
		return true
	}
	return strings.HasPrefix(key, "tunnel.") && (strings.HasSuffix(key, ".interface") || strings.HasSuffix(key, ".local"))
}
