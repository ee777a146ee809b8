package network

import (
	"bytes"
	"fmt"
	"net"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"incusd/api"
	"incusd/internal/config/keys"
)

const (
	// MinIPv6MTU is the smallest MTU of an interface with IPv6; the kernel switches IPv6 off below it.
	MinIPv6MTU = 1280
	// minIPv4MTU is the size of the packets that every IPv4 host must accept.
	minIPv4MTU = 576
	maxMTU     = 16384
)

// tunnelAddress accepts an address that other hosts can send to.
var tunnelAddress = keys.Parsed("IP address", func(value string) (string, error) {
	if parsed := net.ParseIP(value); parsed.IsGlobalUnicast() {
		return parsed.String(), nil
	}
	return "", fmt.Errorf("%q is not a unicast IP address that other members can reach", value)
})

var mac = keys.Parsed("MAC address", func(value string) (string, error) {
	parsed, err := net.ParseMAC(value)
	if err != nil || len(parsed) != 6 {
		return "", fmt.Errorf("%q is not a MAC address", value)
	}
	return parsed.String(), nil
})

var interfaceName = keys.Checked("interface name", checkInterfaceName)

var interfaces = keys.Parsed("list of interfaces, such as `eth1,vlan10/eth2/10`", func(value string) (string, error) {
	for _, entry := range api.ParseList(value) {
		if _, err := parsePort(entry); err != nil {
			return "", err
		}
	}
	return value, nil
})

func isFamily(ip net.IP, version int) bool { return ip != nil && (ip.To4() != nil) == (version == 4) }

func ip(version int) keys.Type {
	return keys.Parsed(fmt.Sprintf("IPv%d address", version), func(value string) (string, error) {
		parsed := net.ParseIP(value)
		if !isFamily(parsed, version) {
			return "", fmt.Errorf("%q is not an IPv%d address", value, version)
		}
		return parsed.String(), nil
	})
}

var ipList = keys.List("list of addresses", keys.Parsed("", func(value string) (string, error) {
	parsed := net.ParseIP(value)
	if parsed == nil {
		return "", fmt.Errorf("%q is not an IP address", value)
	}
	return parsed.String(), nil
}))

// orWords returns a type that also accepts some words. Other values get the errors of t.
func orWords(t keys.Type, words ...string) keys.Type {
	return keys.Parsed(t.Values, func(value string) (string, error) {
		if slices.Contains(words, value) {
			return value, nil
		}
		return t.Parse(value)
	})
}

var gateway = orWords(ip(4), "none").As("IPv4 address, or `none`")

func bridgeAddress(version int) keys.Type { return orWords(hostIn(version), "auto", "none") }

// hostIn accepts the address of a host with the prefix length of its network.
func hostIn(version int) keys.Type {
	return keys.Parsed("", func(value string) (string, error) {
		address, subnet, err := net.ParseCIDR(value)
		if err != nil || !isFamily(address, version) {
			example := map[int]string{4: "10.0.0.1/24", 6: "fd42::1/64"}[version]
			return "", fmt.Errorf("%q is not an IPv%d address in CIDR notation, such as %s", value, version, example)
		}
		if address.Equal(subnet.IP) {
			return "", fmt.Errorf("%q is the network address; use a host address in that subnet", value)
		}
		return (&net.IPNet{IP: address, Mask: subnet.Mask}).String(), nil
	})
}

// subnet accepts the address of a network with its prefix length.
func subnet(version int) keys.Type {
	return keys.Parsed("", func(value string) (string, error) {
		address, network, err := net.ParseCIDR(value)
		if err != nil || !isFamily(address, version) || !address.Equal(network.IP) {
			example := map[int]string{4: "10.0.0.0/24", 6: "fd42::/64"}[version]
			return "", fmt.Errorf("%q is not an IPv%d network, such as %s", value, version, example)
		}
		return network.String(), nil
	})
}

func subnets(version int) keys.Type { return keys.List("list of subnets", subnet(version)) }

func ipRanges(version int) keys.Type {
	return keys.List("", keys.Parsed("", func(value string) (string, error) {
		first, last, err := parseRange(value)
		if err != nil || !isFamily(first, version) || !isFamily(last, version) {
			return "", fmt.Errorf("%q is not an IPv%d address range (FIRST-LAST)", value, version)
		}
		return first.String() + "-" + last.String(), nil
	}))
}

// parseRange reads FIRST-LAST.
func parseRange(value string) (first, last net.IP, err error) {
	from, to, _ := strings.Cut(value, "-")
	first, last = net.ParseIP(from), net.ParseIP(to)
	if first == nil || last == nil || bytes.Compare(first.To16(), last.To16()) > 0 {
		return nil, nil, fmt.Errorf("%q is not a range", value)
	}
	return first, last, nil
}

// dhcpRoutes accepts a list of networks, each followed by the address of the router that leads there.
var dhcpRoutes = keys.Parsed("list of subnets and gateways, such as `10.1.0.0/16,10.0.0.9`", func(value string) (string, error) {
	parts := api.ParseList(value)
	if len(parts)%2 != 0 {
		return "", fmt.Errorf("%q is not a list of subnet and gateway pairs, such as 10.1.0.0/16,10.0.0.9", value)
	}
	for i, part := range parts {
		t := subnet(4)
		if i%2 == 1 {
			t = ip(4)
		}
		canonical, err := t.Parse(part)
		if err != nil {
			return "", err
		}
		parts[i] = canonical
	}
	return strings.Join(parts, ","), nil
})

// leaseTime accepts the length of a lease as dnsmasq reads it.
var leaseTime = keys.Parsed("duration, such as `45m` or `7d`; `infinite`", func(value string) (string, error) {
	digits := strings.TrimRight(value, "wdhmsWDHMS")
	_, err := strconv.ParseUint(digits, 10, 31)
	if value != "infinite" && (err != nil || len(value)-len(digits) > 1) {
		return "", fmt.Errorf("%q is not a lease time, such as 45m, 12h, 7d or infinite", value)
	}
	return value, nil
})

var domainPattern = regexp.MustCompile(`^[\pL\d_-]{1,63}(\.[\pL\d_-]{1,63})*\.?$`)

// domain accepts a DNS domain. It excludes the characters that dnsmasq treats as syntax.
var domain = keys.Parsed("domain", func(value string) (string, error) {
	if len(value) > 253 || !domainPattern.MatchString(value) {
		return "", fmt.Errorf("%q is not a domain name, such as example.com", value)
	}
	return strings.TrimSuffix(value, "."), nil
})

// domains accepts DNS domains separated by commas or, as in resolv.conf, by spaces.
var domains = keys.Parsed("list of domains", func(value string) (string, error) {
	return keys.List("", domain).Parse(strings.Join(strings.Fields(strings.ReplaceAll(value, ",", " ")), ","))
})
