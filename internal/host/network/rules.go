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
)

// A rule validates a value, and returns its canonical form; see Normalize.
type rule func(value string) (string, error)

func anyText(value string) (string, error) { return value, nil }

func boolean(value string) (string, error) {
	on, ok := api.ParseBool(value)
	if !ok {
		return "", fmt.Errorf("%q is not a boolean", value)
	}
	return strconv.FormatBool(on), nil
}

func oneOf(values ...string) rule {
	return func(value string) (string, error) {
		if !slices.Contains(values, value) {
			return "", fmt.Errorf("%q is not supported; use %s", value, strings.Join(values, ", "))
		}
		return value, nil
	}
}

// listOf accepts a comma-separated list, and returns it without white space.
func listOf(each rule) rule {
	return func(value string) (string, error) {
		parts := api.ParseList(value)
		for i, part := range parts {
			plain, err := each(part)
			if err != nil {
				return "", err
			}
			parts[i] = plain
		}
		return strings.Join(parts, ","), nil
	}
}

func between(value string, least, most int) (string, error) {
	if n, err := strconv.Atoi(value); err != nil || n < least || n > most {
		return "", fmt.Errorf("%q is not a number from %d to %d", value, least, most)
	}
	return value, nil
}

const (
	// MinIPv6MTU is the smallest MTU of an interface with IPv6; the kernel switches IPv6 off below it.
	MinIPv6MTU = 1280
	// minIPv4MTU is the size of the packets that every IPv4 host must accept.
	minIPv4MTU = 576
	maxMTU     = 16384
)

func mtu(value string) (string, error) { return between(value, MinIPv6MTU, maxMTU) }

func number(least, most int) rule {
	return func(value string) (string, error) { return between(value, least, most) }
}

// tunnelAddress accepts an address that other hosts can send to.
func tunnelAddress(value string) (string, error) {
	if parsed := net.ParseIP(value); parsed.IsGlobalUnicast() {
		return parsed.String(), nil
	}
	return "", fmt.Errorf("%q is not a unicast IP address that other members can reach", value)
}

func vlan(value string) (string, error) { return between(value, 0, 4094) }

func mac(value string) (string, error) {
	parsed, err := net.ParseMAC(value)
	if err != nil || len(parsed) != 6 {
		return "", fmt.Errorf("%q is not a MAC address", value)
	}
	return parsed.String(), nil
}

func interfaceName(value string) (string, error) { return value, checkInterfaceName(value) }

func interfaces(value string) (string, error) {
	for _, entry := range api.ParseList(value) {
		if _, err := parsePort(entry); err != nil {
			return "", err
		}
	}
	return value, nil
}

func isFamily(ip net.IP, version int) bool { return ip != nil && (ip.To4() != nil) == (version == 4) }

func ip(version int) rule {
	return func(value string) (string, error) {
		parsed := net.ParseIP(value)
		if !isFamily(parsed, version) {
			return "", fmt.Errorf("%q is not an IPv%d address", value, version)
		}
		return parsed.String(), nil
	}
}

func anyIP(value string) (string, error) {
	parsed := net.ParseIP(value)
	if parsed == nil {
		return "", fmt.Errorf("%q is not an IP address", value)
	}
	return parsed.String(), nil
}

// cidr accepts an address of the bridge with its prefix length, "auto" or "none".
func cidr(version int) rule {
	return func(value string) (string, error) {
		if value == "auto" || value == "none" {
			return value, nil
		}
		return hostIn(version)(value)
	}
}

// hostIn accepts the address of a host with the prefix length of its network.
func hostIn(version int) rule {
	return func(value string) (string, error) {
		address, subnet, err := net.ParseCIDR(value)
		if err != nil || !isFamily(address, version) {
			return "", fmt.Errorf("%q is not an IPv%d address in CIDR notation, such as %s", value, version, map[int]string{4: "10.0.0.1/24", 6: "fd42::1/64"}[version])
		}
		if address.Equal(subnet.IP) {
			return "", fmt.Errorf("%q is the network address; use a host address in that subnet", value)
		}
		return (&net.IPNet{IP: address, Mask: subnet.Mask}).String(), nil
	}
}

// subnet accepts the address of a network with its prefix length.
func subnet(version int) rule {
	return func(value string) (string, error) {
		address, network, err := net.ParseCIDR(value)
		if err != nil || !isFamily(address, version) || !address.Equal(network.IP) {
			return "", fmt.Errorf("%q is not an IPv%d network, such as %s", value, version, map[int]string{4: "10.0.0.0/24", 6: "fd42::/64"}[version])
		}
		return network.String(), nil
	}
}

func ipRange(version int) rule {
	return func(value string) (string, error) {
		first, last, err := parseRange(value)
		if err != nil || !isFamily(first, version) || !isFamily(last, version) {
			return "", fmt.Errorf("%q is not an IPv%d address range (FIRST-LAST)", value, version)
		}
		return first.String() + "-" + last.String(), nil
	}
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
func dhcpRoutes(value string) (string, error) {
	parts := api.ParseList(value)
	if len(parts)%2 != 0 {
		return "", fmt.Errorf("%q is not a list of subnet and gateway pairs, such as 10.1.0.0/16,10.0.0.9", value)
	}
	for i, part := range parts {
		check := subnet(4)
		if i%2 == 1 {
			check = ip(4)
		}
		plain, err := check(part)
		if err != nil {
			return "", err
		}
		parts[i] = plain
	}
	return strings.Join(parts, ","), nil
}

// leaseTime accepts the length of a lease as dnsmasq reads it.
func leaseTime(value string) (string, error) {
	digits := strings.TrimRight(value, "wdhmsWDHMS")
	_, err := strconv.ParseUint(digits, 10, 31)
	if value != "infinite" && (err != nil || len(value)-len(digits) > 1) {
		return "", fmt.Errorf("%q is not a lease time, such as 45m, 12h, 7d or infinite", value)
	}
	return value, nil
}

// gateway accepts an IPv4 address or "none".
func gateway(value string) (string, error) {
	if value == "none" {
		return value, nil
	}
	return ip(4)(value)
}

var domainPattern = regexp.MustCompile(`^[\pL\d_-]{1,63}(\.[\pL\d_-]{1,63})*\.?$`)

// domain accepts a DNS domain. It excludes the characters that dnsmasq treats as syntax.
func domain(value string) (string, error) {
	if len(value) > 253 || !domainPattern.MatchString(value) {
		return "", fmt.Errorf("%q is not a domain name, such as example.com", value)
	}
	return strings.TrimSuffix(value, "."), nil
}

// domains accepts DNS domains separated by commas or, as in resolv.conf, by spaces.
func domains(value string) (string, error) {
	return listOf(domain)(strings.Join(strings.Fields(strings.ReplaceAll(value, ",", " ")), ","))
}
